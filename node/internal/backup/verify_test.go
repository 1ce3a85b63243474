package backup

import (
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quorate/quorate/embed/memberdir"
)

// The advice is a restore by name only where that changes the record.
func TestCorruptValueAdvice(t *testing.T) {
	const setting, byName, whole = "/quorate/v1/set/a%20b/now", "peer snapshot restore s.db --", "peer snapshot restore s.db; to accept"
	intact := func(key, value string) *mvccpb.KeyValue {
		return &mvccpb.KeyValue{Key: []byte(key), Value: []byte(value)}
	}
	for _, tt := range []struct {
		name, key, value string
		intact           *mvccpb.KeyValue
		want             string
	}{
		{"a plain key", "it's", "4", intact("it's", "5"), byName + `key 'it'\''s';`},
		{"a row", "t/a", "4", intact("t/a", "5"), byName + "key t/a --tables rollback;"},
		{"a recipe's key in a namespace", "ns/quorate/v1/queue/q/1", "4", intact("ns/quorate/v1/queue/q/1", "5"), whole},
		{"a setting's body", setting, "{}\n4", intact(setting, "{}\n5"), byName + "setting 'a b';"},
		{"its header", setting, "{|\n5", intact(setting, "{}\n5"), whole},
		{"a recipe's key", "/quorate/v1/queue/q/1", "4", intact("/quorate/v1/queue/q/1", "5"), whole},
		{"a key's name", "j", "5", intact("k", "5"), whole},
		{"its version", "k", "5", intact("k", "5"), whole},
		{"a leased key", "k", "4", &mvccpb.KeyValue{Key: []byte("k"), Lease: 1}, whole},
		{"no snapshot", "k", "4", nil, "restore a backup; to accept the data as it is, stop the node, delete /d/sums"},
	} {
		v := corruptValue{CorruptRecord: memberdir.CorruptRecord{Key: tt.key, Value: []byte(tt.value)}, intact: tt.intact}
		if tt.intact != nil {
			v.snapshot = "s.db"
		}
		if p := corruptValuesProblem([]corruptValue{v}, "/d/sums", true); !strings.Contains(p.Do, tt.want) {
			t.Errorf("%s: the advice %q lacks %q", tt.name, p.Do, tt.want)
		}
		inCluster := strings.Replace(tt.want, whole, offlineRestoreHint, 1)
		if p := corruptValuesProblem([]corruptValue{v}, "/d/sums", false); !strings.Contains(p.Do, inCluster) {
			t.Errorf("%s: in a cluster, the advice %q lacks %q", tt.name, p.Do, inCluster)
		}
	}
}
