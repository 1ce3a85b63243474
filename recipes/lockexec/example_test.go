//go:build unix

package lockexec_test

import (
	"context"
	"errors"
	"log"
	"os"
	"os/exec"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/lockexec"
)

func ExampleRun() {
	ctx := context.Background()
	etcd, err := clientv3.NewFromURL("localhost:2379")
	if err != nil {
		log.Fatal(err)
	}
	client, err := recipes.New(etcd, recipes.Options{CloseEtcd: true}) // or n.Recipes() of a node, or node.Dial
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	held, err := client.Mutex("backup").Lock(ctx)
	if err != nil {
		log.Fatal(err)
	}
	cmd := exec.Command("rsync", "-a", "/srv/", "backup:/srv/")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	exit, err := lockexec.Run(ctx, held, cmd) // releases the lock, too
	if errors.Is(err, recipes.ErrLost) {
		log.Print("the lock was lost and rsync was ended in time: ", err)
	}
	log.Print("rsync ended with ", exit)
}
