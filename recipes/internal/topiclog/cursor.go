package topiclog

import (
	"bytes"
	"time"
)

// A Message is an entry as a reader gets it.
type Message struct {
	Entry
	Place  Place
	At     int64 // Unix ms
	Number int64
	Missed int64 // messages right before it that were dropped before this reader had them
}

// A Start says where a reader without a stored place begins. The zero value is the oldest message.
type Start struct {
	After Place     // behind this message
	Rev   int64     // behind all that was committed up to this revision
	Since time.Time // with the first batch that was sent at this time or later
}

// A Cursor is a reader's position in a log. It stays valid as the log changes.
type Cursor struct {
	Place  Place // of the last message that it has passed
	Number int64 // of that message

	start Start // until the first message, since a copy can get batches from before the start later
}

// Begin returns a cursor that stands at the start.
func (l Log) Begin(s Start) Cursor {
	c := Cursor{Place: s.After, Number: l.Newest() - int64(l.Behind(s.After)), start: s}
	if s.After.Rev != 0 && l.Cut.Rev > s.After.Rev {
		c.Number-- // a later message was dropped; an ID does not tell how many
	}
	c.skip(l)
	return c
}

// skip passes the batches before the start, and returns the index of the next one.
func (c *Cursor) skip(l Log) int {
	i := l.search(c.Place)
	for ; i < len(l.Batches); i++ {
		b := l.Batches[i]
		if b.N > 0 && b.Rev > c.start.Rev && (c.start.Since.IsZero() || b.At >= c.start.Since.UnixMilli()) {
			break
		}
		rest, _ := l.from(i + 1)
		c.Place, c.Number = b.End(), l.Newest()-int64(rest)
	}
	return i
}

// Next appends the messages of the next batch to room, and passes them. It appends none at the end of
// the log. If the next batch has a newer format, Next returns that version, and stays before it.
func (c *Cursor) Next(l Log, room []Message) (_ []Message, newer int) {
	i := c.skip(l)
	if i == len(l.Batches) {
		return room, 0
	}
	b := l.Batches[i]
	if b.Version > Version {
		return room, b.Version
	}
	c.start = Start{}
	rest, _ := l.from(i)
	first, lines := l.Newest()-int64(rest)+1, b.lines
	for line := range b.N {
		var text []byte
		text, lines, _ = bytes.Cut(lines, newline)
		m := Message{Place: Place{b.Rev, b.Key, line}, At: b.At, Number: first + int64(line)}
		if m.Place.Compare(c.Place) <= 0 {
			continue
		}
		// Numbers go back when a full database had batches dropped without a count.
		m.Entry, m.Missed = decodeEntry(text), max(m.Number-c.Number-1, 0)
		c.Place, c.Number = m.Place, m.Number
		room = append(room, m)
	}
	return room, 0
}
