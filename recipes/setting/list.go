package setting

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/settingform"
	"github.com/quorate/quorate/recipes"
)

// pageSize is how many settings one request reads: they may be large.
const pageSize = 50

// Info is one setting, whatever its type.
type Info struct {
	Name string `json:"name"`
	Version[json.RawMessage]

	// Secret says that the setting is marked as secret: do not show Value to people who have not asked for it.
	Secret bool `json:"secret,omitempty"`

	// Stale says that no quorum has confirmed this version, so there may be a newer one. Get and List never set it.
	Stale bool `json:"stale,omitempty"`

	// RefusedBy lists the live processes that refuse this version, and keep an earlier one. A process
	// notices a version when it reads the setting. Only Get fills it.
	RefusedBy []Refusal `json:"refused_by,omitempty"`

	// UnknownFields lists the live processes that use this version, but ignore some of its fields. Only Get fills it.
	UnknownFields []FieldReport `json:"unknown_fields,omitempty"`
}

// A FieldReport names the fields of a version that the type of a process does not have. They are misspelt, or meant for
// another build.
type FieldReport struct {
	Owner  string `json:"owner"`          // Options.Owner of its client
	Node   string `json:"node,omitempty"` // ID of the node that it uses, if known
	Fields string `json:"fields"`         // for display
}

// A Refusal says which process does not use a version, and why.
type Refusal struct {
	Owner string `json:"owner"`          // Options.Owner of its client
	Node  string `json:"node,omitempty"` // ID of the node that it uses, if known
	Why   string `json:"why"`
}

// fetchReports adds to info what processes have reported on the write v.
func (s *Setting[T]) fetchReports(ctx context.Context, v versionID, info *Info) error {
	reporters, err := s.c.Service(settingform.RejectersService).Info(ctx)
	slices.SortFunc(reporters.All, func(a, b recipes.Instance) int { return strings.Compare(a.Metadata["owner"], b.Metadata["owner"]) })
	for _, in := range reporters.All {
		switch a := in.Applied[s.label()]; {
		case v != (versionID{a.Version, a.Write}):
		case a.Refused:
			info.RefusedBy = append(info.RefusedBy, Refusal{Owner: in.Metadata["owner"], Node: in.Node, Why: a.Error})
		case a.Unknown != "":
			info.UnknownFields = append(info.UnknownFields, FieldReport{Owner: in.Metadata["owner"], Node: in.Node, Fields: a.Unknown})
		}
	}
	return err
}

// infoOf decodes a key below currentRoot. It returns false unless the key holds a valid current version.
func infoOf(key string, value []byte) (Info, bool) {
	name, ok := nameOf(key)
	v, err := (&Setting[json.RawMessage]{name: name}).decodeVersion(value)
	return Info{Name: name, Version: v}, ok && err == nil
}

// Get reads one setting from the cluster, whatever its type. Its Number is 0 if it was never set.
func Get(ctx context.Context, src recipes.Source, name string) (Info, error) {
	s := New[json.RawMessage](src, name, nil)
	info := Info{Name: name}
	if s.err != nil {
		return info, s.err
	}
	var value []byte
	err := retryRequest(ctx, src, fmt.Sprintf("read setting %q", name), func(ctx context.Context) error {
		r, err := s.c.Etcd().Txn(ctx).Then(clientv3.OpGet(s.key), clientv3.OpGet(s.secretKey())).Commit()
		if err != nil {
			return err
		}
		for _, cur := range r.Responses[0].GetResponseRange().Kvs {
			value = cur.Value
		}
		info.Secret = len(r.Responses[1].GetResponseRange().Kvs) > 0
		return nil
	})
	if err == nil && value != nil {
		info.Version, err = s.decodeVersion(value)
	}
	if err == nil && value != nil {
		err = s.fetchReports(ctx, versionIDOf(value), &info)
	}
	return info, err
}

// List reads the settings whose names begin with prefix from the cluster, sorted by name. An empty prefix selects all.
func List(ctx context.Context, src recipes.Source, prefix string) ([]Info, error) {
	root := currentRoot + url.PathEscape(prefix)
	key := root
	end := clientv3.GetPrefixRangeEnd(root)
	all := []Info{}
	for more := true; more; {
		err := retryRequest(ctx, src, "list the settings", func(ctx context.Context) error {
			r, err := src.Recipes().Etcd().Get(ctx, key, clientv3.WithRange(end), clientv3.WithLimit(pageSize))
			if err != nil {
				return err
			}
			kvs := r.Kvs
			if n := len(kvs); r.More && n > 1 && settingform.IsCurrentKey(string(kvs[n-1].Key)) {
				kvs = kvs[:n-1] // its mark may be the next key, and both must be read at one revision
			}
			for i, kv := range kvs {
				key = string(kv.Key) + "\x00"
				if info, ok := infoOf(string(kv.Key), kv.Value); ok {
					info.Secret = i+1 < len(kvs) && string(kvs[i+1].Key) == settingform.SecretMarkKey(string(kv.Key))
					all = append(all, info)
				}
			}
			more = r.More && len(r.Kvs) > 0
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	slices.SortFunc(all, func(a, b Info) int { return strings.Compare(a.Name, b.Name) }) // keys are escaped, so they sort differently
	return all, nil
}
