package recipes

import (
	"context"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quorate/quorate/internal/settingform"
	"github.com/quorate/quorate/recipes/internal/line"
)

// ServiceInfo shows a service at one moment.
type ServiceInfo struct {
	Name      string     `json:"name"`
	Instances []Instance `json:"instances"` // by ID

	// All has every registration, by ID and the newest first. Instances has only the newest of
	// those that share an ID.
	All []Instance `json:"-"`
}

// Serving returns how many of the instances can be picked.
func (i ServiceInfo) Serving() (n int) {
	for _, in := range i.Instances {
		if in.Serves() {
			n++
		}
	}
	return n
}

// Info asks the cluster who is registered, rather than the local copy. It contains everybody
// who was registered before the call. Without a quorum it waits until ctx ends.
func (s *Service) Info(ctx context.Context) (info ServiceInfo, err error) {
	if s.copy.Err != nil {
		return info, s.copy.Err
	}
	err = s.c.engine.Ask(ctx, "read the instances of service "+s.name, func(ctx context.Context) error {
		kvs, _, err := s.c.engine.Snapshot(ctx, s.prefix)
		info = serviceInfo(s.name, s.prefix, kvs)
		return err
	})
	return info, err
}

// Services asks the cluster for all services with a registered instance, sorted by name and all
// as of one moment. It leaves out refused-settings, which is how package setting stores refusals.
func (c *Client) Services(ctx context.Context) ([]ServiceInfo, error) {
	prefix := line.Service.All()
	all := []ServiceInfo{}
	err := c.engine.Ask(ctx, "list the services", func(ctx context.Context) error {
		kvs, _, err := c.engine.Snapshot(ctx, prefix)
		for name, own := range lines(prefix, kvs) {
			if name != settingform.Refusers {
				all = append(all, serviceInfo(name, line.Service.Prefix(name), own))
			}
		}
		return err
	})
	slices.SortFunc(all, func(a, b ServiceInfo) int { return strings.Compare(a.Name, b.Name) })
	return all, err
}

func serviceInfo(name, prefix string, kvs []*mvccpb.KeyValue) ServiceInfo {
	var rs []*record
	for _, kv := range kvs {
		if r := recordOf(name, prefix, kv); r != nil {
			rs = append(rs, r)
		}
	}
	slices.SortFunc(rs, byID)
	return ServiceInfo{Name: name, Instances: list(newest(rs)), All: list(rs)}
}
