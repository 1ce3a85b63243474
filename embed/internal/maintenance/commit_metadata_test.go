package maintenance

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/membershippb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

func TestChangesClusterMetadata(t *testing.T) {
	encode := func(r *pb.InternalRaftRequest) []byte {
		r.Header = &pb.RequestHeader{ID: 7}
		data, err := proto.Marshal(r)
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	version := encode(&pb.InternalRaftRequest{ClusterVersionSet: &membershippb.ClusterVersionSetRequest{Ver: "3.7.0"}})
	put := encode(&pb.InternalRaftRequest{Put: &pb.PutRequest{Key: []byte("k"), Value: version}})
	for name, tt := range map[string]struct {
		data []byte
		want bool
	}{
		"a new leader's entry": {nil, false},
		"a put":                {put, false},
		"a truncated put":      {put[:len(put)-1], true},
		"a member's key":       {encode(&pb.InternalRaftRequest{Put: &pb.PutRequest{Key: []byte("/quorate/v1/members/1")}}), true},
		"the version":          {version, true},
		"a member's name":      {encode(&pb.InternalRaftRequest{ClusterMemberAttrSet: &membershippb.ClusterMemberAttrSetRequest{}}), true},
	} {
		if got := changesClusterMetadata(&raftpb.Entry{Data: tt.data}); got != tt.want {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}
