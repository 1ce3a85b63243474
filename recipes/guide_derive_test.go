//go:build unix

package recipes_test

import (
	"context"
	"fmt"
	"log"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

var hostName = regexp.MustCompile(`^[a-z0-9][a-z0-9.-]*$`) // so that no row can add a line to the file

// renderHosts returns a file for dnsmasq's option addn-hosts. A host has an address, and an alias names a host.
func renderHosts(src recipes.Source, tx *recipes.Tx) (string, error) {
	hosts, aliases := recipes.NewTable[netip.Addr](src, "hosts"), recipes.NewTable[string](src, "aliases")
	lines, _ := hosts.List(tx) // an error of a read fails the run, even if it is ignored
	others, _ := aliases.List(tx)
	for _, alias := range others {
		if addr, found, _ := hosts.Get(tx, alias.Value); found {
			lines = append(lines, recipes.Row[netip.Addr]{Key: alias.Key, Value: addr})
		}
	}
	var text strings.Builder
	for _, line := range lines {
		if !hostName.MatchString(line.Key) || !line.Value.IsValid() {
			return "", fmt.Errorf("%q needs a valid name and an address", line.Key)
		}
		fmt.Fprintln(&text, line.Value.WithZone(""), line.Key)
	}
	return text.String(), nil
}

// keepHosts keeps the file at path in step with the tables, and calls reload after each change. Every machine calls it.
func keepHosts(ctx context.Context, src recipes.Source, path string, reload func(context.Context) error) error {
	render := func(tx *recipes.Tx) (string, error) { return renderHosts(src, tx) }
	install := func(ctx context.Context, text string) error {
		if err := os.WriteFile(path+".new", []byte(text), 0o644); err != nil {
			return err
		}
		if err := os.Chmod(path+".new", 0o644); err != nil { // a service's umask may keep dnsmasq out
			return err
		}
		if err := os.Rename(path+".new", path); err != nil { // so that dnsmasq never reads half a file
			return err
		}
		return reload(ctx)
	}
	return recipes.Derive(ctx, src, "dnsmasq", render, install)
}

func Example_derive() {
	ctx, stop := context.WithCancel(context.Background())
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	err = recipes.Transact(ctx, n, func(tx *recipes.Tx) error {
		recipes.NewTable[netip.Addr](n, "hosts").Put(tx, "nas", netip.MustParseAddr("10.0.0.5"))
		recipes.NewTable[string](n, "aliases").Put(tx, "backup", "nas")
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}

	dir, err := os.MkdirTemp("", "dnsmasq")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "hosts")
	reload := func(ctx context.Context) error {
		defer stop()                                 // a real program keeps running
		cmd := exec.CommandContext(ctx, "cat", path) // a real program runs: systemctl reload dnsmasq
		cmd.Stdout = os.Stdout
		return cmd.Run()
	}
	log.Print(keepHosts(ctx, n, path, reload))
	// Output:
	// 10.0.0.5 nas
	// 10.0.0.5 backup
}
