package recipes

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"

	"github.com/quorate/quorate/recipes/internal/line"
)

// An Instance is one process that offers a service to others.
type Instance struct {
	// Service is the name of what it offers. Any 1 to 255 bytes.
	Service string `json:"-"`

	// ID distinguishes it from the other instances of the service. At most 255 bytes. If empty,
	// a random one is chosen. If several registrations have one ID, readers see the newest; one
	// that lost its lease and came back is the newest.
	ID string `json:"id"`

	// Addr is the host:port at which others reach it. The host must mean the same to all of
	// them. NoAddr if nobody calls it. Register also reads a URL without a path.
	Addr string `json:"addr"`

	// Zone is its location, such as a rack or a site; see ServiceOptions.Zone.
	Zone string `json:"zone,omitempty"`

	// Weight is its share of the work, relative to the other instances, from 1 to MaxWeight. If
	// zero, 1.
	Weight int `json:"weight"`

	// Metadata is for the users of the service. The whole instance may take 32 KiB.
	Metadata map[string]string `json:"metadata,omitempty"`

	// NotServing says that nobody should pick it. It is still listed.
	NotServing bool `json:"not_serving,omitempty"`

	// Why says why the health check fails, in up to 200 bytes. Register sets it, and keeps it up to
	// date within a minute. It is empty while the check passes.
	Why string `json:"why,omitempty"`

	// Node is the ID of the node that the process uses, if known. Register sets it.
	Node string `json:"node,omitempty"`

	// EvenShares makes RunAssigned divide the keys evenly, once all serving instances have set it.
	// With equal weights, the shares differ by one key at most.
	EvenShares bool `json:"even_shares,omitempty"`

	// Applied says which version of a setting it has applied, by the setting's name. Only
	// Registration.SetApplied changes it.
	Applied map[string]Applied `json:"applied,omitempty"`
}

// NoAddr is the Addr of an instance that nobody calls, such as an agent or a worker. It is
// listed and watched, and never picked. An empty Addr is refused, since it may be an oversight.
const NoAddr = "-"

// Serves reports whether the instance can be picked: it has an address, and is not NotServing.
func (in Instance) Serves() bool { return !in.NotServing && in.Addr != NoAddr }

// MaxWeight is the highest Instance.Weight.
const MaxWeight = 1_000_000

const (
	maxInstance  = 32 << 10 // bytes of an encoded instance
	instanceVers = 1
)

// instanceValue is the JSON in an instance's key. It also reads the format of etcd's own
// naming/endpoints: {"Op":0,"Addr":"…","Metadata":…}.
type instanceValue struct {
	Addr       string             `json:"addr"`
	Applied    map[string]Applied `json:"applied,omitempty"`
	EvenShares bool               `json:"even_shares,omitempty"`
	ID         string             `json:"id,omitempty"` // if absent, the last part of the key
	Metadata   any                `json:"metadata,omitempty"`
	Node       string             `json:"node,omitempty"`
	NotServing bool               `json:"not_serving,omitempty"`
	Version    int                `json:"v"` // of the format, 1; fields of newer ones are ignored
	Weight     int                `json:"weight,omitempty"`
	Why        string             `json:"why,omitempty"`
	Zone       string             `json:"zone,omitempty"`
}

func (in Instance) encode() string {
	v := instanceValue{Addr: in.Addr, Applied: in.Applied, EvenShares: in.EvenShares, ID: in.ID, Node: in.Node, NotServing: in.NotServing, Version: instanceVers, Weight: in.Weight, Why: in.Why, Zone: in.Zone}
	if len(in.Metadata) > 0 {
		v.Metadata = in.Metadata
	}
	b, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("encode instance: %v", err)) // strings and numbers cannot fail
	}
	return string(b)
}

// decodeInstance reads an instance from the value of a key that ends in last. It returns false
// if there is none.
func decodeInstance(service, last string, b []byte) (Instance, bool) {
	var v instanceValue
	if json.Unmarshal(b, &v) != nil || v.Addr == "" {
		return Instance{}, false
	}
	return Instance{
		Service: service, ID: cmp.Or(v.ID, last), Addr: v.Addr, Zone: v.Zone,
		Weight: min(max(v.Weight, 1), MaxWeight), Metadata: texts(v.Metadata), NotServing: v.NotServing, Applied: v.Applied,
		Node: v.Node, Why: v.Why, EvenShares: v.EvenShares,
	}, true
}

// texts converts metadata of any type to strings. Values that are not strings become JSON.
func texts(v any) map[string]string {
	fields, ok := v.(map[string]any)
	switch {
	case v == nil || ok && len(fields) == 0:
		return nil
	case !ok:
		fields = map[string]any{"metadata": v}
	}
	m := make(map[string]string, len(fields))
	for k, x := range fields {
		s, ok := x.(string)
		if !ok {
			b, _ := json.Marshal(x) // it came from JSON
			s = string(b)
		}
		m[k] = s
	}
	return m
}

// checked returns in with its defaults and a copy of its metadata.
func (in Instance) checked() (Instance, error) {
	if err := checkName("service", in.Service); err != nil {
		return in, err
	}
	if len(in.ID) > line.MaxName {
		return in, nameError("instance", in.ID, ErrName)
	}
	in.Weight = cmp.Or(in.Weight, 1)
	in.Metadata = maps.Clone(in.Metadata)
	addr, err := addressOf(in.Addr)
	if err != nil {
		return in, addressRefused(in.Addr, err)
	}
	in.Addr = addr
	if in.Weight < 1 || in.Weight > MaxWeight {
		return in, instanceError(fmt.Sprintf("a weight of %d is refused", in.Weight), fmt.Sprintf("weights go from 1 to %d", MaxWeight), "to keep an instance out of picks, set NotServing")
	}
	value := in.encode()
	if len(value) > maxInstance {
		return in, instanceError(fmt.Sprintf("the instance takes %d bytes", len(value)), fmt.Sprintf("every reader keeps a copy; the limit is %d", maxInstance), "keep large metadata elsewhere, and put its location here")
	}
	if read, ok := decodeInstance(in.Service, in.ID, []byte(value)); !ok || !read.equal(in) {
		return in, instanceError("the instance is refused", "its ID, zone or metadata is not text in UTF-8", "encode binary data, for example as base64")
	}
	return in, nil
}

func (in Instance) equal(o Instance) bool {
	return in.Service == o.Service && in.ID == o.ID && in.Addr == o.Addr && in.Zone == o.Zone &&
		in.Weight == o.Weight && in.NotServing == o.NotServing && in.Node == o.Node && in.Why == o.Why && in.EvenShares == o.EvenShares &&
		maps.Equal(in.Metadata, o.Metadata) && maps.Equal(in.Applied, o.Applied)
}
