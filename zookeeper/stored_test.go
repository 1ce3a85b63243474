package zookeeper

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/bounds"
	"github.com/quorate/quorate/zookeeper/internal/tree"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

var record = flag.Bool("record", false, "record the keys of the present format, if there are none yet")

// A recording has the keys that the version which introduced a format has written: a checkpoint, entries behind it,
// a cut whose checkpoint is not finished, and more entries. internal/tree has a recorded log of all operations.
type recording struct {
	Keys    []*mvccpb.KeyValue
	Session int64
	Sum     string
}

// recordedKV has the parts of a recorded checkpoint. A store could not give the keys their recorded revisions.
type recordedKV struct {
	clientv3.KV
	keys []*mvccpb.KeyValue
}

func (r recordedKV) Get(_ context.Context, key string, _ ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return &clientv3.GetResponse{Kvs: slices.DeleteFunc(slices.Clone(r.keys), func(kv *mvccpb.KeyValue) bool { return string(kv.Key) != key })}, nil
}

func recordingOf(format int) string { return fmt.Sprintf("testdata/format%d.json", format) }

func TestKeysOfEachFormatOpen(t *testing.T) {
	if _, err := os.Stat(recordingOf(tree.Format)); *record && err != nil {
		withCluster(t, 1, recordKeys)
	}
	for format := 1; format <= tree.Format; format++ {
		var rec recording
		file, err := os.ReadFile(recordingOf(format))
		if err == nil {
			err = json.Unmarshal(file, &rec)
		}
		if err != nil {
			t.Fatalf("%v; for a new format, run this test with -record", err)
		}
		s := newServer(t.Context(), newPort(&clientv3.Client{KV: recordedKV{keys: rec.Keys}}, Options{}, bounds.ZooKeeper{}))
		if err := s.restore(classifyKeys(rec.Keys), 1<<20); err != nil {
			t.Fatal(err)
		}
		session := s.tree.Session(rec.Session)
		if fmt.Sprint(s.tree.Checksum()) != rec.Sum || session == nil ||
			fmt.Sprint(session.Ephemerals()) != "[/first /second /third]" || len(s.urgent.queue) > 0 {
			t.Errorf("format %d: the checksum is %d, not %s; the session is %+v; %d sessions would expire",
				format, s.tree.Checksum(), rec.Sum, session, len(s.urgent.queue))
		}
	}
}

func recordKeys(s *testCluster) {
	s.quota = smallQuota
	a := s.port("a")
	c := a.connect()
	c.do(create("/first", "1", ephemeral))
	c.fill(80)
	s.eventually(5*time.Second, "a checkpoint", func() bool { return s.keys(logKeys) == 0 })
	c.do(create("/second", "2", ephemeral), testRequest{wire.Sync, wire.Writer{}.Text("/")})
	s.Server().Put(context.Background(), cutKey, "a node that died")
	c.do(create("/third", "3", ephemeral))
	all, _ := s.Server().Get(context.Background(), rootKey, clientv3.WithPrefix())
	file, _ := json.MarshalIndent(recording{all.Kvs, c.hello.Session, a.mntrValue("zk_quorate_tree_sum")}, "", "\t")
	if err := os.WriteFile(recordingOf(tree.Format), append(file, '\n'), 0o644); err != nil {
		s.Fatal(err)
	}
}
