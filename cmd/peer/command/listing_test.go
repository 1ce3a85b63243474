package command_test

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// A pager stops after the first page.
type pager struct {
	out   bytes.Buffer
	pause time.Duration
	first int // bytes of the first write
}

func (p *pager) Write(b []byte) (int, error) {
	time.Sleep(p.pause)
	p.pause, p.first = 0, cmp.Or(p.first, len(b))
	return p.out.Write(b)
}

func TestTimeoutExcludesPager(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	n, err := node.Start(t.Context(), node.Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	for i := range 20 {
		if _, err := n.Etcd().Put(t.Context(), fmt.Sprint("a/", i), "x\ny"); err != nil {
			t.Fatal(err)
		}
	}
	app, _, errs := acme()
	p := &pager{pause: 6 * time.Second}
	app.Writer = p
	code := command.Run(t.Context(), app, []string{"acme", "cluster", "kv", "ls", "a/", "-o", "json", "--timeout", "5s", "--socket", n.Socket()})
	var entries []json.RawMessage
	if err := json.Unmarshal(p.out.Bytes(), &entries); code != 0 || err != nil || len(entries) != 20 {
		t.Fatalf("exit %d with %d keys, %v: %s", code, len(entries), err, errs)
	}
	if p.first != p.out.Len()-len("\n]\n") { // or the revision could be compacted while the pager waits
		t.Errorf("only %d of %d bytes were read before the first write", p.first, p.out.Len())
	}
	if whole, _ := json.MarshalIndent(entries, "", "  "); string(whole)+"\n" != p.out.String() {
		t.Errorf("the pages are not indented as one array: %s", &p.out)
	}
}
