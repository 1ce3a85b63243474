package session

import (
	"encoding/json"
	"fmt"
	"maps"
	"time"
	"unicode/utf8"
)

const Version = 1

// Value is the JSON in a claim's key. A foreign claim (etcd's own Mutex, etcdctl lock) has
// none: it is exclusive, and wants all of a semaphore.
type Value struct {
	StepDownBy string    `json:"asked,omitempty"`      // of a leader: who asked it to give way
	AtOnce     int       `json:"at_once,omitempty"`    // of a consumer: its QueueOptions.AtOnce, for people
	Cancels    bool      `json:"cancels,omitempty"`    // of a consumer: it carries out cancel requests
	Successor  int64     `json:"heir,omitempty"`       // of a candidate: a leader named it its successor; the highest is the latest
	Limit      int       `json:"limit,omitempty"`      // of a semaphore: how much there is, while no limit is set
	Node       string    `json:"node,omitempty"`       // ID of the node that its owner uses, if known
	Obeys      bool      `json:"obeys,omitempty"`      // of a consumer: it obeys stored limits and breaks
	Owner      string    `json:"owner"`                // for people
	PerSecond  float64   `json:"per_second,omitempty"` // of a consumer: its QueueOptions.PerSecond, for people
	Priority   int       `json:"priority,omitempty"`   // of a candidate: more is preferred
	Shared     bool      `json:"shared,omitempty"`     // of a lock: held together with other shared claims
	Since      time.Time `json:"since,omitzero"`       // when it was made, by its owner's clock, for people
	Version    int       `json:"v"`                    // of the format, 1; a newer one is still a claim
	Value      Text      `json:"value,omitempty"`      // of a candidate: what it tells observers
	Weight     int       `json:"weight,omitempty"`     // of a semaphore: how much of it; 0 is 1

	raw []byte // the JSON it was read from, with fields of newer builds
}

// EffectiveWeight returns how much of a semaphore the claim wants.
func (v Value) EffectiveWeight() int { return max(v.Weight, 1) }

func (v Value) Encode() string {
	if text, ok := v.plain(); ok {
		return text
	}
	b, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("encode claim: %v", err)) // plain values cannot fail
	}
	if len(v.raw) == 0 {
		return string(b)
	}
	all := jsonFields(v.raw)
	known := decodeClaim(v.raw)
	known.raw = nil
	for name := range jsonFields([]byte(known.Encode())) {
		delete(all, name) // replaced by this build; the others are kept
	}
	maps.Copy(all, jsonFields(b))
	b, _ = json.Marshal(all) // maps are encoded in the order of their keys
	return string(b)
}

// Text is a string of any bytes. If it is not UTF-8, JSON has it as {"base64":"…"}.
type Text string

func (t Text) MarshalJSON() ([]byte, error) {
	if utf8.ValidString(string(t)) {
		return json.Marshal(string(t))
	}
	return json.Marshal(map[string][]byte{"base64": []byte(t)})
}

func (t *Text) UnmarshalJSON(b []byte) error {
	if len(b) > 0 && b[0] == '"' {
		return json.Unmarshal(b, (*string)(t))
	}
	var bytes map[string][]byte
	err := json.Unmarshal(b, &bytes)
	*t = Text(bytes["base64"])
	return err
}

func jsonFields(b []byte) map[string]json.RawMessage {
	m := map[string]json.RawMessage{}
	json.Unmarshal(b, &m) // a value that is not an object has no fields
	return m
}

// decodeClaim reads a claim's value. It never fails: a claim counts by its key, and unreadable
// fields are zero.
func decodeClaim(b []byte) Value {
	if v, ok := readPlain(b); ok {
		return v
	}
	v := Value{}
	json.Unmarshal(b, &v)
	v.raw = b
	return v
}
