package session

import (
	"bytes"
	"reflect"
	"strings"
	"time"
)

// Nearly all claims on locks have a node, an owner and a time, and nothing else. Each is written once and read by every
// cache of its wait queue, so these claims bypass package json. That saves a fiftieth of the time to take a free lock.
// The texts are the same.

const (
	plainNode  = `{"node":"`
	plainNext  = `","owner":"`
	plainOwner = `{"owner":"`
	plainSince = `","since":"`
	plainEnd   = `","v":1}`
)

// plain returns the claim as JSON; false if package json must write it.
func (v Value) plain() (string, bool) {
	rest := v
	rest.Node = ""
	rest.Owner = ""
	rest.Since = time.Time{}
	rest.Version = 0
	if v.Version != Version || v.Since.IsZero() || !isPlain(v.Node) || !isPlain(v.Owner) || !reflect.ValueOf(&rest).Elem().IsZero() {
		return "", false
	}
	b := make([]byte, 0, 160)
	if v.Node == "" {
		b = append(b, plainOwner...)
	} else {
		b = append(append(append(b, plainNode...), v.Node...), plainNext...)
	}
	b = append(append(b, v.Owner...), plainSince...)
	b, err := v.Since.AppendText(b)
	return string(append(b, plainEnd...)), err == nil
}

// isPlain reports whether a text is the same in JSON.
func isPlain(s string) bool {
	return strings.IndexFunc(s, func(r rune) bool { return r < ' ' || r > '~' || strings.ContainsRune(`"\<>&`, r) }) < 0
}

// readPlain reads what plain writes; false if package json must read it.
func readPlain(b []byte) (v Value, ok bool) {
	var node []byte
	rest, begins := bytes.CutPrefix(b, []byte(plainOwner))
	if !begins {
		rest, begins = bytes.CutPrefix(b, []byte(plainNode))
		if begins {
			node, rest, begins = bytes.Cut(rest, []byte(plainNext))
		}
		if len(node) == 0 {
			return Value{}, false
		}
	}
	rest, ends := bytes.CutSuffix(rest, []byte(plainEnd))
	owner, since, both := bytes.Cut(rest, []byte(plainSince))
	if !begins || !ends || !both || v.Since.UnmarshalText(since) != nil {
		return Value{}, false
	}
	v.Node = string(node)
	v.Owner = string(owner)
	v.Version = Version
	v.raw = b
	return v, isPlain(v.Node) && isPlain(v.Owner)
}
