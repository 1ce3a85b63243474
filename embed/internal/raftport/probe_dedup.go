package raftport

import (
	"bytes"
	"encoding/binary"
	"io"
	"net/http"
	"strings"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"google.golang.org/protobuf/encoding/protowire"
)

// While the leader does not know where a member's log ends, it probes: it sends up to 1 MiB of entries.
// raft repeats the probe for each response to a heartbeat, and each linearizable read causes a heartbeat.
// Heartbeats have their own stream, so nothing slows them down. A member behind a slow link, or with a
// busy processor, would have to read thousands of copies before it gets the next entries.
//
// So the stream of entries leaves out a probe that it has just carried. That is safe: raft allows any
// message to be lost, and repeats the probe until it has a response.

// DedupProbes wraps the handler of the raft port, so that an entry stream repeats a large probe only after interval.
func DedupProbes(h http.Handler, interval time.Duration) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if f, ok := w.(http.Flusher); ok && strings.HasPrefix(req.URL.Path, rafthttp.RaftStreamPrefix+"/msgapp/") {
			w = &entryStream{ResponseWriter: w, Flusher: f, probes: probeFilter{out: w, interval: interval}}
		}
		h.ServeHTTP(w, req)
	})
}

type entryStream struct {
	http.ResponseWriter
	http.Flusher
	probes probeFilter
}

func (s *entryStream) Write(field []byte) (int, error) {
	if err := s.probes.write(field); err != nil {
		return 0, err
	}
	return len(field), nil
}

// The kinds of frames in etcd's stream of entries. etcd writes each field of a frame by one call.
const (
	heartbeatFrame = 0 // no further field
	entriesFrame   = 1 // a count, a size and the bytes of each entry, the commit index; it continues the frame before
	messageFrame   = 2 // a size, and a raft message
)

// A part is the field that a stream expects.
type part uint8

const (
	kindPart    part = iota
	countPart        // of a entriesFrame
	entriesPart      // the rest of a entriesFrame
	sizePart         // of a messageFrame
	messagePart      // of a messageFrame
	unknownPart      // the stream is not as expected, and passes unchanged from here on
)

// minDedupSize is the size below which a duplicate passes. The probes after an election are small, so none is delayed.
const minDedupSize = 4 << 10

// probeFilter parses the frames of one stream, and drops duplicates.
type probeFilter struct {
	out      io.Writer
	interval time.Duration

	expects   part
	remaining uint64 // fields of the entriesFrame
	head      []byte // the kind and the size of the messageFrame, which wait for its message

	position []byte    // where in the log the last frame began, if that was a messageFrame
	sent     time.Time // when that frame had been written
	omitted  []byte    // the last frame, if it was omitted
}

func (p *probeFilter) write(field []byte) error {
	switch {
	case p.expects == kindPart && bytes.Equal(field, []byte{heartbeatFrame}):
	case p.expects == kindPart && bytes.Equal(field, []byte{entriesFrame}):
		p.expects = countPart
		// The receiver numbers these entries from the end of the frame before, so it must have that frame.
		if err := p.flush(); err != nil {
			return err
		}
	case p.expects == countPart && len(field) == 8:
		p.expects = entriesPart
		p.remaining = 2*binary.BigEndian.Uint64(field) + 1
	case p.expects == entriesPart:
		p.remaining--
		if p.remaining == 0 {
			p.expects = kindPart
		}
	case p.expects == kindPart && bytes.Equal(field, []byte{messageFrame}):
		p.expects, p.head = sizePart, append(p.head, field...)
		return nil
	case p.expects == sizePart && len(field) == 8:
		p.expects, p.head = messagePart, append(p.head, field...)
		return nil
	case p.expects == messagePart && uint64(len(field)) == binary.BigEndian.Uint64(p.head[1:]):
		p.expects = kindPart
		return p.writeMessageFrame(field)
	default:
		p.expects = unknownPart
		if err := p.flush(); err != nil {
			return err
		}
	}
	_, err := p.out.Write(field)
	return err
}

// writeMessageFrame writes or omits a messageFrame. Such a frame does not depend on the one before.
func (p *probeFilter) writeMessageFrame(message []byte) error {
	position := positionOf(message)
	isDuplicate := position != nil && bytes.Equal(position, p.position)
	if isDuplicate && len(message) >= minDedupSize && time.Since(p.sent) < p.interval {
		p.omitted = append(append(p.omitted[:0], p.head...), message...)
		p.head = p.head[:0]
		return nil
	}
	p.omitted = nil
	if err := p.flush(); err != nil {
		return err
	}
	_, err := p.out.Write(message)
	p.position, p.sent = bytes.Clone(position), time.Now()
	return err
}

// flush writes all that was held back.
func (p *probeFilter) flush() error {
	held := append(p.omitted, p.head...)
	p.position = nil
	p.omitted = nil
	p.head = p.head[:0]
	if len(held) == 0 {
		return nil
	}
	_, err := p.out.Write(held)
	return err
}

// entriesField is the number of the entries in a raft message. The term and the index come before them.
const entriesField = 7

// positionOf returns the fields of a raft message before its entries, or nil if it has no entries.
func positionOf(message []byte) []byte {
	for at := 0; at < len(message); {
		number, _, n := protowire.ConsumeField(message[at:])
		if n < 0 {
			break
		}
		if number == entriesField {
			return message[:at]
		}
		at += n
	}
	return nil
}
