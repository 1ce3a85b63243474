package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quorate/quorate/internal/filekeys"
)

// FilesInfo describes the files of one name: the current version, and the machines that have it.
type FilesInfo struct {
	Name string `json:"name"`
	FilesVersion
	Deleted  bool           `json:"deleted,omitempty"` // that version has removed them
	Next     *FilesVersion  `json:"next,omitempty"`    // a version that is on its way, and is not current yet
	Machines []FilesMachine `json:"machines"`          // by name; never nil
}

// A FilesMachine says what one machine has of [Files]. Machines that are down, clients, and nodes of older
// versions are not listed.
type FilesMachine struct {
	Name    string `json:"name"`          // of its node
	ID      string `json:"id"`            // likewise
	Number  int64  `json:"number"`        // of the version that its programs read; 0 if it has none
	Current bool   `json:"current"`       // it has the current version, with no known damage
	Why     string `json:"why,omitempty"` // why it cannot get that version; empty while it fetches it
}

// Info returns the current version, and the machines that have it. It asks a majority. A name that
// was never put has Number 0.
func (f *Files) Info(ctx context.Context) (FilesInfo, error) {
	if f.err != nil {
		return FilesInfo{}, f.err
	}
	all, err := f.c.readFiles(ctx, f.name+"/", true)
	if err != nil || len(all) == 0 {
		return FilesInfo{Name: f.name, Machines: []FilesMachine{}}, err
	}
	return all[0], nil
}

// Machines returns which version each machine has, or why it has none. It asks a majority.
func (f *Files) Machines(ctx context.Context) ([]FilesMachine, error) {
	in, err := f.Info(ctx)
	return in.Machines, err
}

// AllFiles returns the files of all names that are in use, by name. It asks a majority.
func (c *Client) AllFiles(ctx context.Context) ([]FilesInfo, error) {
	return c.readFiles(ctx, "", false)
}

func (c *Client) readFiles(ctx context.Context, prefix string, deleted bool) ([]FilesInfo, error) {
	kvs, _, err := c.engine.Snapshot(ctx, filekeys.FilesPrefix+prefix)
	var has []*mvccpb.KeyValue
	if err == nil && len(kvs) > 0 {
		has, _, err = c.engine.Snapshot(ctx, filekeys.HasPrefix)
	}
	if err != nil {
		return nil, fmt.Errorf("read the versions of files: %w", err)
	}
	all, sums := []FilesInfo{}, map[string]string{}
	for _, kv := range kvs { // next and now of a name follow each other
		name, which, named := filekeys.SplitFiles(string(kv.Key))
		r, ok := filekeys.ReadRecord(kv.Value)
		if !named || !ok {
			continue
		}
		if len(all) == 0 || all[len(all)-1].Name != name {
			all = append(all, FilesInfo{Name: name, Machines: []FilesMachine{}})
		}
		in, v := &all[len(all)-1], FilesVersion(r.Version(""))
		if which == "next" {
			in.Next = &v
		} else {
			in.FilesVersion, in.Deleted, sums[name] = v, r.Deleted, r.Sum
		}
	}
	all = slices.DeleteFunc(all, func(in FilesInfo) bool { return in.Deleted && in.Next == nil && !deleted })
	slices.SortFunc(all, func(a, b FilesInfo) int { return strings.Compare(a.Name, b.Name) })
	values, machines := map[string][]byte{}, []FilesMachine(nil)
	for _, kv := range has {
		values[string(kv.Key)] = kv.Value
		if node, name, ok := filekeys.SplitHas(string(kv.Key)); ok && name == "" {
			if m, ok := filekeys.ReadMachine(kv.Value); ok {
				machines = append(machines, FilesMachine{Name: m.Name, ID: node})
			}
		}
	}
	slices.SortFunc(machines, func(a, b FilesMachine) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.ID, b.ID))
	})
	for i := range all {
		in, sum := &all[i], sums[all[i].Name]
		if sum == "" {
			continue
		}
		for _, m := range machines {
			h, _ := filekeys.ReadHas(values[filekeys.HasKey(m.ID, in.Name)])
			m.Number, m.Why = h.Number, h.Wrong[sum].Why
			m.Current = h.Current == sum && h.Number == in.Number && h.Whole(sum)
			in.Machines = append(in.Machines, m)
		}
		if c.opt.Files == nil {
			continue
		}
		here, err := c.opt.Files.Current(ctx, in.Name)
		if err != nil && !errors.Is(err, ErrNoNode) {
			return nil, fmt.Errorf("ask the node for the files %s: %w", in.Name, err)
		}
		if here.Number == in.Number && here.At.Equal(in.At) {
			in.Dir = here.Dir
		}
	}
	return all, nil
}
