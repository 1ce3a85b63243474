package tenant_test

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcd "go.etcd.io/etcd/server/v3/embed"

	"github.com/quorate/quorate/embed/etcdfile"
	"github.com/quorate/quorate/embed/tenant"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// An import names each key that its application could not write again.
func TestImportNamesLargeKeys(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx := testContext(t)
	cfg := importConfig(t)
	old := t.TempDir()
	conn, stop := startStockIn(t, old, func(c *etcd.Config) { c.MaxRequestBytes = 4 << 20 })
	for _, put := range []struct {
		key  string
		size int
	}{{"large", 2 << 20}, {"shrunk", 2 << 20}, {"shrunk", 1}, {"just fitted", 1536<<10 - 40}, {"fits", 1535 << 10}} {
		must(pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte(put.key), Value: make([]byte, put.size)}))
	}
	stop()
	o := node.RestoreOptions{App: "patroni", DryRun: true}
	notes := must(node.Restore(ctx, cfg, old, o)).Imported.Notes
	if len(notes) != 2 || !strings.Contains(notes[0], `"just fitted"`) || !strings.Contains(notes[1], `"large"`) || !strings.Contains(notes[1], "to 3MiB") {
		t.Errorf("the notes are %q", notes)
	}
	cfg.Apps[0].MaxRequest = 3 << 20
	if notes := must(node.Restore(ctx, cfg, old, o)).Imported.Notes; len(notes) > 0 {
		t.Errorf("with the limit that they advise, the notes are %q", notes)
	}
}

// Keys of the v2 API are found in the v2 store's snapshot and in the later WAL entries.
func TestImportNamesV2Keys(t *testing.T) {
	t.Parallel()
	for file, want := range map[string]string{"v2-keys": `served: "/late/leader" "/old/config" "/queue";`, "etcd-3.4": ""} {
		restored := must(node.Restore(t.Context(), importConfig(t), filepath.Join(unpack(t, "testdata/"+file+".tar.gz"), "data"),
			node.RestoreOptions{App: "patroni", DryRun: true, WithoutUsers: true}))
		if notes := strings.Join(restored.Imported.Notes, "\n"); !strings.Contains(notes, want) || strings.Contains(notes, "v2") != (want != "") {
			t.Errorf("%s: the notes are %q", file, notes)
		}
	}
}

// Whichever bit of a database has flipped, the import succeeds or is refused.
func TestImportCorrupt(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for _, version := range []string{"3.2", "3.5"} { // only the first stores its free pages
		dir := unpack(t, "testdata/etcd-"+version+".tar.gz")
		path := filepath.Join(dir, "data", "member", "snap", "db")
		intact, scratch := must(os.ReadFile(path)), t.TempDir()
		flip := func(at, bit int) error {
			db := slices.Clone(intact)
			db[at] ^= 1 << bit
			check(os.WriteFile(path, db, 0o600))
			return etcdfile.Read(t.Context(), etcdfile.Source{Path: filepath.Join(dir, "data"), Scratch: scratch}, func(d *etcdfile.Data) error {
				_, err := tenant.Measure(t.Context(), "k", d)
				return err
			})
		}
		if version == "3.5" { // the offsets and lengths of the keys of one leaf
			for _, at := range []int{16456, 16459, 16462, 16474, 16475, 16478} {
				if err := flip(at, 1); err == nil || !strings.Contains(err.Error(), "in a wrong place") {
					t.Fatalf("byte %d: %v", at, err)
				}
			}
		}
		var used []int
		for at := range intact {
			if slices.Max(intact[at&^15:][:16]) > 0 {
				used = append(used, at)
			}
		}
		random, refused := rand.New(rand.NewPCG(6, 2)), 0
		for range testenv.Cases(2000) {
			at, bit := used[random.IntN(len(used))], random.IntN(8)
			if p, err := (*node.Error)(nil), flip(at, bit); errors.As(err, &p) {
				refused++
			} else if err != nil {
				t.Errorf("etcd %s, byte %d, bit %d: %v", version, at, bit, err)
			}
		}
		if refused == 0 {
			t.Errorf("etcd %s: no corruption was detected", version)
		}
	}
}
