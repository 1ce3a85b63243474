package node

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/recipes"
)

// holdByHTTP takes a lock as another program does, and returns a function that reads up to an event.
func holdByHTTP(t *testing.T, socket string) (until func(event string)) {
	conn, err := net.Dial("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(4 * time.Minute))
	fmt.Fprint(conn, "POST /v1/locks/http HTTP/1.0\r\n\r\n")
	lines := bufio.NewScanner(conn)
	until = func(event string) {
		t.Helper()
		for lines.Scan() {
			if strings.Contains(lines.Text(), `"event":"`+event+`"`) {
				return
			}
		}
		t.Fatalf("the hold ended without %s: %v", event, lines.Err())
	}
	until("held")
	return until
}

// Files, HTTP holds, socket connections and a proxy node survive an in-process restart.
func TestAllPartsSurviveRestart(t *testing.T) {
	t.Parallel()
	ctx := longContext(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	all := newTestNodes(t, "a", "b")
	a, b := all[0], all[1]
	put := func(x *testNode, name string) {
		t.Helper()
		dir := t.TempDir()
		must(os.WriteFile(filepath.Join(dir, "f"), []byte(name), 0o600))
		_, err := x.Files(name).Put(ctx, dir)
		must(err)
	}
	put(a, "of-a")
	put(b, "of-b")
	holdByHTTP(t, a.Socket())
	atB := holdByHTTP(t, b.Socket())
	before, err := a.Mutex("http").Info(ctx)
	must(err)
	dialled, err := Dial(ctx, b.Socket())
	must(err)
	defer dialled.Close(ctx)
	a.put(t, "k", "of a")

	b.accept(t, a.invite(t).Code)
	atB("lost")
	if now, err := b.Mutex("http").Info(ctx); err != nil || len(now.Holders) != 1 || now.Holders[0].Fence != before.Holders[0].Fence {
		t.Errorf("the hold at a was %+v, and is %+v, %v", before, now, err)
	}
	reads := func(c *recipes.Client) {
		t.Helper()
		if r, err := c.Etcd().Get(ctx, "k"); err != nil || len(r.Kvs) != 1 {
			t.Errorf("another process reads %v, %v", r, err)
		}
	}
	reads(dialled)
	has := func(x *testNode, name string) {
		t.Helper()
		x.await(t, "the files "+name, func() bool { return exists(filepath.Join(x.core.Dir.Files(), name, "current", "f")) })
	}
	has(b, "of-a")
	put(b, "of-both")
	has(a, "of-both")

	p := a.core.Setup().File
	client, err := Start(ctx, Config{Client: true, Cluster: p.Cluster, Secret: SecretText(p.Secret), Join: []string{a.gossipAddr()}})
	must(err)
	defer client.Close()
	held, err := client.Mutex("m", recipes.LockOptions{TTL: time.Minute}).Lock(ctx)
	must(err)
	must(client.core.Change(ctx, env.Change{Why: "a test"}))
	must(client.Ready(ctx))
	beside, err := Dial(ctx, client.Socket())
	must(err)
	defer beside.Close(ctx)
	reads(beside)
	must(held.Err())
}
