package populated

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// A Part is a kind of data that an operation either keeps or deletes as a whole.
type Part string

// The parts of a site.
const (
	Keys          Part = "keys"
	LeasedKeys    Part = "keys with a lease"
	ExpiringKeys  Part = "keys with a TTL"
	Jobs          Part = "jobs"
	Outcomes      Part = "outcomes"
	Settings      Part = "settings"
	Topics        Part = "topics"
	Files         Part = "files"
	AppKeys       Part = "an application's keys"
	AppLeasedKeys Part = "an application's keys with a lease"
)

var keysOfParts = map[Part]*regexp.Regexp{
	Keys:          regexp.MustCompile(`^(sample|` + Name + `/plain)/`),
	LeasedKeys:    regexp.MustCompile(`^` + Name + `/leased/\d`),
	ExpiringKeys:  regexp.MustCompile(`^` + Name + `/leased/token`),
	Jobs:          regexp.MustCompile(`^/quorate/v1/(queue|cond)/[^/]+/((q/i|dead|payload)/|id/[^/]+$)`),
	Outcomes:      regexp.MustCompile(`^/quorate/v1/queue/` + Name + `/outcome/`),
	Settings:      regexp.MustCompile(`^/quorate/v1/(set|was)/` + Name + `/`),
	Topics:        regexp.MustCompile(`^/quorate/v1/topic/` + Name + `/`),
	Files:         regexp.MustCompile(`^/quorate/v1/files/` + Name),
	AppKeys:       regexp.MustCompile(`^/quorate/app/` + Name + `/` + Name + `/plain/`),
	AppLeasedKeys: regexp.MustCompile(`^/quorate/app/` + Name + `/` + Name + `/leased/`),
}

// Contents are the keys of each part, with their values, create revisions and TTLs. Lease IDs are left out.
type Contents map[Part]map[string]string

// Read returns the contents of a store.
func Read(ctx context.Context, etcd *clientv3.Client) (Contents, error) {
	all, err := etcd.Get(ctx, "\x00", clientv3.WithFromKey())
	if err != nil {
		return nil, err
	}
	ttls := map[int64]int64{0: 0}
	found := Contents{}
	for part, pattern := range keysOfParts {
		for _, kv := range all.Kvs {
			if !pattern.Match(kv.Key) {
				continue
			}
			if _, known := ttls[kv.Lease]; !known {
				lease, err := etcd.TimeToLive(ctx, clientv3.LeaseID(kv.Lease))
				if err != nil {
					return nil, err
				}
				ttls[kv.Lease] = lease.GrantedTTL
			}
			if found[part] == nil {
				found[part] = map[string]string{}
			}
			found[part][string(kv.Key)] = fmt.Sprintf("%q since revision %d, TTL %d s", kv.Value, kv.CreateRevision, ttls[kv.Lease])
		}
	}
	return found, nil
}

// CheckKept returns an error unless after lacks the deleted parts, and has all other parts of c unchanged.
func (c Contents) CheckKept(after Contents, deleted ...Part) error {
	var errs []error
	for _, part := range slices.Sorted(maps.Keys(c)) {
		want := c[part]
		if slices.Contains(deleted, part) {
			want = nil
		}
		if !maps.Equal(want, after[part]) {
			errs = append(errs, fmt.Errorf("%s: got %d keys, want %d: %.300v; want %.300v", part, len(after[part]), len(want), fmt.Sprint(after[part]), fmt.Sprint(want)))
		}
	}
	return errors.Join(errs...)
}

// Missing returns the parts that have no key.
func (c Contents) Missing() (parts []Part) {
	for _, part := range slices.Sorted(maps.Keys(keysOfParts)) {
		if len(c[part]) == 0 {
			parts = append(parts, part)
		}
	}
	return parts
}
