package diagnosis

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"github.com/quorate/quorate/embed"
)

func TestNamesInTheLog(t *testing.T) {
	const node, raft = "00112233445566aa", "8e9e05c52164694d"
	var names Names
	var b bytes.Buffer
	log := names.Logger(slog.New(slog.NewTextHandler(&b, nil))).With("logger", "etcd")
	names.Update(Facts{List: []embed.MemberInfo{{ID: 0x8e9e05c52164694d, Name: node}}}, Status{Members: []Member{{ID: node, Name: "box1"}}})
	log.Warn(raft+" stepped down", "peer-id", raft, "node", node, "dir", "/data/"+node, "other", "ffffffffffffffff")
	want := `msg="box1/` + raft + ` stepped down" logger=etcd peer-id=box1/` + raft + " node=box1/" + node + " dir=/data/" + node + " other=ffffffffffffffff\n"
	if !strings.HasSuffix(b.String(), want) {
		t.Errorf("got  %swant %s", &b, want)
	}
}
