package etcdfile

import (
	"bytes"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// No WAL entry causes a panic. A decoded path occurs in the entry and always has a method.
func FuzzV2Request(f *testing.F) {
	f.Add([]byte("\x08\x01\x12\x03PUT\x1a\x04/1/a\x28\x00"))
	f.Add([]byte("\x1a\x04/1/a"))
	f.Add([]byte("\x12\x03PUT\x1a\xff"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if r := decodeV2Request(&raftpb.Entry{Data: data}); r.path != "" && (r.method == "" || !bytes.Contains(data, []byte(r.path))) {
			t.Errorf("%q is read as %+v", data, r)
		}
	})
}
