package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/quorate/quorate/cluster-test/host"
)

// cluster is the name that the guide's reader gives the cluster.
const cluster = "ctrun"

// editor stands in for the person who edits the one file that the guide names.
const editor = "/usr/local/bin/person"

// install follows the guide up to where the daemons are started.
func (f *fleet) install(ctx context.Context) (string, error) {
	var join []string
	for _, h := range f.hosts {
		join = append(join, h.Addr.String())
	}
	person := fmt.Sprintf("#!/bin/sh\nexec sed -i -e 's/^#*cluster: .*/cluster: %s/' -e 's/^#*join: .*/join: [%s]/' \"$@\"\n", cluster, strings.Join(join, ", "))
	if err := f.each(func(h *host.Host) error { return h.Put(editor, []byte(person), 0o755) }); err != nil {
		return "", err
	}
	blocks := 0
	for _, b := range f.guide {
		where, err := b.Place()
		if err != nil {
			return "", err
		}
		if strings.Contains(b.Code, "enable --now") {
			break // the next check's
		}
		switch where {
		case host.Everywhere:
			err = f.each(func(h *host.Host) error { _, err := h.Run(ctx, b.Code); return err })
		case host.Once:
			_, err = f.hosts[0].Run(ctx, b.Code, "EDITOR="+editor)
			err = errors.Join(err, f.share(f.hosts[1:]...))
		default:
			continue
		}
		if err != nil {
			return "", err
		}
		blocks++
	}
	return fmt.Sprintf("%d blocks of systemd/README.md", blocks), nil
}

// share does "then copy both files to the others", with their modes.
func (f *fleet) share(others ...*host.Host) error {
	var all error
	for _, file := range []string{"/etc/peer/cluster.secret", "/etc/peer/peer.yaml"} {
		from := f.hosts[0].Path(file)
		text, err := os.ReadFile(from)
		if err != nil {
			return err
		}
		info, err := os.Stat(from)
		if err != nil {
			return err
		}
		for _, h := range others {
			all = errors.Join(all, h.Put(file, text, info.Mode().Perm()))
		}
	}
	return all
}

// form starts one daemon after the other, as the guide says, and reads on the
// hosts that wait what systemctl says meanwhile.
func (f *fleet) form(ctx context.Context) (string, error) {
	var start host.Block
	for _, b := range f.guide {
		if strings.Contains(b.Code, "enable --now") {
			start = b
		}
	}
	if where, err := start.Place(); err != nil || where != host.Everywhere {
		return "", errors.Join(errors.New("no commands of the guide start the daemon on every machine"), err)
	}
	errs := make(chan error)
	var said []string
	var all error
	for i, h := range f.hosts {
		go func() { _, err := h.Run(ctx, start.Code); errs <- err }()
		if absent := len(f.hosts) - 1 - i; absent > 0 {
			want := fmt.Sprintf("waiting for %d of %d nodes", absent, len(f.hosts))
			line, err := until(ctx, h, status, `Status: "`+want)
			said, all = append(said, line), errors.Join(all, err)
		}
	}
	for range f.hosts {
		all = errors.Join(all, <-errs)
	}
	return strings.Join(said, ", "), errors.Join(all, f.whole(ctx))
}
