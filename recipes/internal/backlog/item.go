package backlog

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/recipes/internal/line"
)

// An item's value has three lines of JSON: its state, its label, and what the user enqueued.
// A change of the state rewrites the first line and copies the others byte for byte. So fields of
// newer builds survive.

const Version = 1

// State says who has an item, or how long nobody may take it.
type State struct {
	Version int    `json:"v"`
	Owner   string `json:"owner,omitempty"`   // ID of the consumer that has it
	Attempt int    `json:"attempt,omitempty"` // how often it was taken, including this time
	Delay   int64  `json:"delay,omitempty"`   // in ms, from the moment at which this state was written
	At      int64  `json:"at,omitempty"`      // that moment in Unix ms, by the writer's clock
	Slot    int    `json:"slot,omitempty"`    // of a bounded queue, from 1
	Why     string `json:"why,omitempty"`     // why it came back or died
	Rests   int    `json:"rests,omitempty"`   // of a follower: how often in a row its take was refused
}

// Label is the part of an item that never changes.
type Label struct {
	ID       line.Text `json:"id,omitempty"` // ItemOptions.ID
	Priority int       `json:"priority,omitempty"`
	Key      line.Text `json:"key,omitempty"`    // items of one key are delivered one by one
	Strict   bool      `json:"strict,omitempty"` // all strict items are delivered one by one
	Since    int64     `json:"since,omitempty"`  // when it was enqueued, in Unix ms, by that process's clock
	Large    bool      `json:"large,omitempty"`  // the payload has a key of its own
	After    string    `json:"after,omitempty"`  // IDs of the items that must be done before, with spaces between them
}

// jsonLine returns v as one line of JSON, without the line break.
func jsonLine(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("encode item: %v", err)) // numbers and strings cannot fail
	}
	return b
}

func Encode(s State, l Label, payload []byte) string {
	var b strings.Builder
	b.Grow(len(payload) + 64)
	s.write(&b)
	b.WriteByte('\n')
	l.write(&b)
	b.WriteByte('\n')
	b.Write(payload)
	return b.String()
}

// WithState replaces the first line of an item's value.
func WithState(value []byte, s State) string {
	rest := value[min(bytes.IndexByte(value, '\n')+1, len(value)):]
	var b strings.Builder
	b.Grow(len(rest) + len(s.Owner) + 48)
	s.write(&b)
	b.WriteByte('\n')
	b.Write(rest)
	return b.String()
}

// write writes a state as JSON. Every take has one, so the usual forms, {"v":1} and
// {"v":1,"owner":"1f.1","attempt":1}, have a fast path.
func (s State) write(b *strings.Builder) {
	switch usual := (State{Version: Version, Owner: s.Owner, Attempt: s.Attempt}); {
	case s == State{Version: Version}:
		b.WriteString(unowned)
	case s == usual && s.Attempt > 0 && s.Owner != "" && strings.Trim(s.Owner, "0123456789abcdef.") == "":
		b.WriteString(ownerBegins)
		b.WriteString(s.Owner)
		b.WriteString(attemptBegins)
		b.WriteString(strconv.Itoa(s.Attempt))
		b.WriteByte('}')
	default:
		b.Write(jsonLine(s))
	}
}

const (
	unowned       = `{"v":1}`
	ownerBegins   = `{"v":1,"owner":"`
	attemptBegins = `","attempt":`
	sinceBegins   = `{"since":`
)

// write writes a label as JSON, with a fast path for {"since":1766400000000}.
func (l Label) write(b *strings.Builder) {
	if l != (Label{Since: l.Since}) || l.Since == 0 {
		b.Write(jsonLine(l))
		return
	}
	b.WriteString(sinceBegins)
	b.WriteString(strconv.FormatInt(l.Since, 10))
	b.WriteByte('}')
}

// readLabel reads the second line of a value.
func readLabel(line []byte) (l Label, ok bool) {
	if rest, ok := bytes.CutPrefix(line, []byte(sinceBegins)); ok {
		number, rest, ok := bytes.Cut(rest, []byte("}"))
		if n, err := strconv.ParseInt(string(number), 10, 64); ok && err == nil && len(rest) == 0 {
			return Label{Since: n}, true
		}
	}
	return readJSON[Label](line)
}

// readJSON has a value of its own, so that only the unusual lines cost an allocation.
func readJSON[T any](line []byte) (v T, ok bool) {
	err := json.Unmarshal(line, &v)
	return v, err == nil
}

// Decode splits an item's value. It returns false if this build does not understand the state,
// and must leave the item alone.
func Decode(value []byte) (s State, l Label, payload []byte, ok bool) {
	first, rest, _ := bytes.Cut(value, []byte("\n"))
	second, payload, ok := bytes.Cut(rest, []byte("\n"))
	s, known := readState(first)
	if l, readable := readLabel(second); ok && known && readable && understood(s, l) {
		return s, l, payload, true
	}
	return State{}, Label{}, nil, false
}

// readState reads the first line of a value. Every consumer reads one for each item that
// anybody takes, so the usual forms have a fast path.
func readState(line []byte) (s State, ok bool) {
	if string(line) == unowned {
		return State{Version: 1}, true
	}
	if rest, ok := bytes.CutPrefix(line, []byte(ownerBegins)); ok {
		owner, rest, _ := bytes.Cut(rest, []byte(attemptBegins))
		number, rest, ok := bytes.Cut(rest, []byte("}"))
		if n, err := strconv.Atoi(string(number)); ok && err == nil && len(rest) == 0 && !bytes.ContainsAny(owner, `"\`) {
			return State{Version: 1, Owner: string(owner), Attempt: n}, true
		}
	}
	s, ok = readJSON[State](line)
	return s, ok && (s.Version == Version || s.Version == FollowerVersion && s.Owner == "")
}

// Lasting starts a delay now.
func (s *State) Lasting(d time.Duration) {
	if s.Delay = d.Milliseconds(); s.Delay > 0 {
		s.At = time.Now().Add(time.Millisecond).UnixMilli() // rounded up, so that it is never too short
	}
}

// rest returns how much of the delay is left, when waited has passed since the state was
// written. Clocks may disagree about waited, so the result lies between 0 and the whole delay.
func (s State) rest(waited time.Duration) time.Duration {
	delay := min(time.Duration(s.Delay)*time.Millisecond, line.Longest)
	return min(max(delay-waited, 0), delay)
}
