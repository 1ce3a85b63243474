// Package wire reads and writes ZooKeeper's packets. The log and the checkpoints use the same encoding,
// so it is also a stored format.
//
// Numbers are big-endian. A text, a buffer, a list and a packet begin with their length in 32 bits.
package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// A Reader decodes untrusted bytes. It never panics, and never allocates by a length that the input claims. Past the
// end it returns zeros, so a caller reads all fields and then checks Truncated.
type Reader struct {
	rest      []byte
	truncated bool
}

// NewReader returns a Reader of b.
func NewReader(b []byte) *Reader { return &Reader{rest: b} }

// Truncated reports whether a field was incomplete.
func (r *Reader) Truncated() bool { return r.truncated }

// Rest returns the bytes that were not read yet.
func (r *Reader) Rest() []byte { return r.rest }

// take returns the next n bytes, or nil.
func (r *Reader) take(n int) []byte {
	if n < 0 || n > len(r.rest) {
		r.rest, r.truncated = nil, true
		return nil
	}
	b := r.rest[:n:n]
	r.rest = r.rest[n:]
	return b
}

func (r *Reader) Bool() bool {
	b := r.take(1)
	return b != nil && b[0] != 0
}

func (r *Reader) Int32() int32 {
	if b := r.take(4); b != nil {
		return int32(binary.BigEndian.Uint32(b))
	}
	return 0
}

func (r *Reader) Int64() int64 {
	if b := r.take(8); b != nil {
		return int64(binary.BigEndian.Uint64(b))
	}
	return 0
}

// Bytes returns a slice of the Reader's input. It is nil for "no data", which clients distinguish from empty data.
func (r *Reader) Bytes() []byte {
	if n := r.Int32(); n != -1 {
		return r.take(int(n))
	}
	return nil
}

func (r *Reader) Text() string { return string(r.Bytes()) }

func (r *Reader) Texts() []string { return List(r, r.Text) }

// List reads a length-prefixed list.
func List[T any](r *Reader, readElem func() T) (list []T) {
	for n := r.Int32(); n > 0 && !r.truncated; n-- {
		list = append(list, readElem())
	}
	return list
}

// A Writer encodes. Each method appends a field and returns the longer Writer, as append does.
type Writer []byte

func (w Writer) Bool(v bool) Writer {
	if v {
		return append(w, 1)
	}
	return append(w, 0)
}

func (w Writer) Int32(v int32) Writer { return binary.BigEndian.AppendUint32(w, uint32(v)) }

func (w Writer) Int64(v int64) Writer { return binary.BigEndian.AppendUint64(w, uint64(v)) }

func (w Writer) Bytes(b []byte) Writer {
	if b == nil {
		return w.Int32(-1)
	}
	return append(w.Int32(int32(len(b))), b...)
}

func (w Writer) Text(s string) Writer { return append(w.Int32(int32(len(s))), s...) }

func (w Writer) Texts(list []string) Writer {
	w = w.Int32(int32(len(list)))
	for _, s := range list {
		w = w.Text(s)
	}
	return w
}

// ErrTooLong is the error for a packet above the limit.
var ErrTooLong = errors.New("the packet is too long")

// ReadLength reads a packet's length prefix, which must not exceed limit.
func ReadLength(r io.Reader, limit int) (int, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, err
	}
	n := int64(binary.BigEndian.Uint32(head[:]))
	if n > int64(limit) {
		return 0, fmt.Errorf("%w: it has %d bytes, and the limit is %d", ErrTooLong, n, limit)
	}
	return int(n), nil
}

// ReadPacket reads one packet of at most limit bytes.
func ReadPacket(r io.Reader, limit int) ([]byte, error) {
	n, err := ReadLength(r, limit)
	if err != nil {
		return nil, err
	}
	packet := make([]byte, n)
	_, err = io.ReadFull(r, packet)
	return packet, err
}
