//go:build unix

package node_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// A running node whose machine gets a new address advertises it automatically.
func TestNewAddressWithoutRestart(t *testing.T) {
	t.Parallel()
	const setup = "ip link set lo up && ip link add e0 type veth peer name e1 && ip link set e0 up && ip link set e1 up && ip address add 10.98.7.1/24 dev e0"
	if out, err := exec.Command("unshare", "-rn", "sh", "-c", setup).CombinedOutput(); err != nil {
		t.Skipf("cannot create a network namespace: %v: %s", err, out)
	}
	cue := filepath.Join(t.TempDir(), "cue")
	if err := syscall.Mkfifo(cue, 0o600); err != nil {
		t.Fatal(err)
	}
	pipe, err := os.OpenFile(cue, os.O_RDWR, 0) // closing it makes the shell below exit
	if err != nil {
		t.Fatal(err)
	}
	defer pipe.Close()
	c, _ := toProcessConfig(t, clusterConfigs(t, 1)[0])
	c.Join, c.Env = []string{fmt.Sprintf("10.98.7.1:%d", c.BasePort)}, []string{"CUE=" + cue}
	c.Under = []string{"unshare", "-rn", "sh", "-c",
		setup + ` && exec 3<"$CUE" && { (read x <&3 && ip address flush dev e0 && ip address add 10.98.7.2/24 dev e0) >/dev/null 2>&1 & exec "$0"; }`}
	r, stop := startProcess(t, c)
	at := func(addr string) func(node.Status) bool {
		return func(s node.Status) bool {
			return s.Quorum && len(s.Members) == 1 && strings.Contains(s.Members[0].PeerURL, addr)
		}
	}
	awaitRemoteStatus(t, "it serves", r, func(s node.Status) bool { return s.Phase == node.Running && at("10.98.7.1:")(s) })
	client, err := node.Dial(t.Context(), r.Socket)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close(t.Context())
	me, err := client.Register(t.Context(), recipes.Instance{Service: "web", Addr: "8080"})
	if err != nil || me.Instance().Addr != "10.98.7.1:8080" {
		t.Fatalf("an instance that gives only its port: %v", err)
	}
	fmt.Fprintln(pipe)
	awaitRemoteStatus(t, "it has the new address", r, at("10.98.7.2:"))
	awaitRemoteStatus(t, "its instance has followed", r, func(node.Status) bool {
		all, _ := client.Service("web").List()
		return len(all) == 1 && all[0].Addr == "10.98.7.2:8080"
	})
	client.Close(t.Context())
	if err := stop(); err != nil {
		t.Error(err)
	}
}
