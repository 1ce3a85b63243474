package embed

import (
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

func FuzzDecodeWrite(f *testing.F) {
	f.Add([]byte("lock"), []byte("owner"), int64(1), int64(-7))
	f.Add([]byte("deleted"), []byte{}, int64(0), int64(0))
	f.Add([]byte("k"), []byte("\x0a\xff"), int64(300), int64(0))
	f.Fuzz(func(t *testing.T, key, value []byte, version, lease int64) {
		decodeWrite(value) // arbitrary bytes must not panic
		b, err := proto.Marshal(&mvccpb.KeyValue{Key: key, Value: value, Version: version, Lease: lease, CreateRevision: 2, ModRevision: 3})
		if err != nil {
			t.Fatal(err)
		}
		want := keyWrite{key: string(key), version: uint64(version), leased: lease != 0}
		if got, ok := decodeWrite(b); !ok || got != want {
			t.Errorf("got %+v, %v; want %+v", got, ok, want)
		}
		if _, ok := decodeWrite(b[:len(b)-1]); ok {
			t.Error("a truncated record is accepted")
		}
	})
}
