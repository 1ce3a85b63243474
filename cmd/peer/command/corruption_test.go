package command_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

// corruptNode returns a node with an active CORRUPT alarm.
func corruptNode(t *testing.T) *node.Node {
	n := nodetest.New(t)
	conn, err := grpc.NewClient("unix:"+n.Status().Etcd.Socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	raise := &etcdserverpb.AlarmRequest{Action: etcdserverpb.AlarmRequest_ACTIVATE, Alarm: etcdserverpb.AlarmType_CORRUPT}
	if _, err := etcdserverpb.NewMaintenanceClient(conn).Alarm(t.Context(), raise); err != nil {
		t.Fatal(err)
	}
	return n
}

// A script must not mistake corruption for a held lock, an empty queue or an overload.
func TestCorruptionIsReportedEverywhere(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	n := corruptNode(t)
	var calls sync.WaitGroup
	defer calls.Wait()
	const corrupt = "the data of a member is corrupt"
	for args, want := range map[string]string{
		"kv put k v --timeout 8s":                    corrupt,
		"lock a --timeout 8s -- true":                "waiting: " + corrupt,
		"lock b --try -- true":                       corrupt,
		"setting set s 1":                            corrupt,
		"queue enqueue q 1":                          corrupt,
		"queue receive q --timeout 8s -- cat":        corrupt,
		"topic receive t --as a --timeout 8s -- cat": corrupt,
		"topic publish t 1":                          corrupt,
	} {
		app, _, errs := acme()
		calls.Go(func() {
			code := command.Run(t.Context(), app, append([]string{"acme", "cluster", "--socket", n.Socket()}, strings.Fields(args)...))
			if output := errs.String(); code != 1 || !strings.Contains(output, want) || strings.Contains(output, "quorum") {
				t.Errorf("%s: code %d: %s", args, code, output)
			}
		})
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", n.Socket())
	}}}
	for request, body := range map[string]string{
		"POST locks/c?wait=false": "",
		"PUT keys/k":              "1",
		"PUT settings/s":          "1",
		"POST topics/t/messages":  "1",
		"POST queues/q/items":     "1",
	} {
		method, path, _ := strings.Cut(request, " ")
		req, err := http.NewRequestWithContext(t.Context(), method, "http://localhost/v1/"+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		calls.Go(func() {
			resp, err := client.Do(req)
			if err != nil {
				t.Error(err)
				return
			}
			defer resp.Body.Close()
			output, _ := io.ReadAll(resp.Body)
			if resp.StatusCode != http.StatusServiceUnavailable || !strings.Contains(string(output), corrupt) {
				t.Errorf("%s: %s: %s", request, resp.Status, output)
			}
		})
	}
}
