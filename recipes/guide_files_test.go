//go:build unix

package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// A Device is the hardware of one machine.
type Device interface {
	Running() string // the image that it runs
	Install(image string) error
	CheckHealth() error
}

// followFirmware installs each new image when it is this machine's turn, until ctx is done.
func followFirmware(ctx context.Context, n *node.Node, device Device) error {
	const reason = "firmware"
	firmware := n.Files("firmware")
	return firmware.Follow(ctx, func(ctx context.Context, v recipes.FilesVersion) error {
		image, err := os.ReadFile(filepath.Join(v.Dir, "image"))
		if err != nil {
			return err
		}
		if string(image) != device.Running() { // not by the version's number, which a rollback raises
			turn := node.LockMaintenanceOptions{Reason: reason, MatchReason: true, AcceptOutage: true}
			if err := n.LockMaintenance(ctx, turn); err != nil {
				return err
			}
			current, err := firmware.Info(ctx)
			if err == nil && current.Number == v.Number { // otherwise v was withdrawn during the wait
				err = device.Install(string(image))
			}
			if err != nil {
				return err
			}
		}
		if err := device.CheckHealth(); err != nil {
			return err // the machine keeps the lock, and Follow calls again
		}
		_, err = n.UnlockMaintenance(ctx, node.UnlockMaintenanceOptions{Reason: reason})
		return err
	})
}

// A demoDevice reports its installations, and is broken while it runs the image "bad".
type demoDevice struct {
	image     string
	installed chan<- string
}

func (d *demoDevice) Running() string { return d.image }

func (d *demoDevice) Install(image string) error {
	d.image = image
	d.installed <- image
	return nil
}

func (d *demoDevice) CheckHealth() error {
	if d.image == "bad" {
		return errors.New("the camera does not respond")
	}
	return nil
}

// putFirmware publishes an image.
func putFirmware(ctx context.Context, n *node.Node, image string) error {
	dir, err := os.MkdirTemp("", "firmware")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := os.WriteFile(filepath.Join(dir, "image"), []byte(image), 0o644); err != nil {
		return err
	}
	_, err = n.Files("firmware").Put(ctx, dir)
	return err
}

func ExampleFiles_Follow_inTurns() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	installed := make(chan string)
	go followFirmware(ctx, n, &demoDevice{installed: installed})

	for _, image := range []string{"good", "bad"} {
		if err := putFirmware(ctx, n, image); err != nil {
			log.Fatal(err)
		}
		fmt.Println("installed:", <-installed)
	}
	if _, err := n.Files("firmware").Rollback(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println("after the rollback:", <-installed)
	// Output:
	// installed: good
	// installed: bad
	// after the rollback: good
}
