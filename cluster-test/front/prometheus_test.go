package front

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/internal/listen"
)

// Prometheus scrapes metrics_listen by a host name, and docs/alerts.yml notices when the node stops.
func TestPrometheusScrapesDaemon(t *testing.T) {
	prometheus := installed(t, "prometheus")
	port, release, err := listen.ReservePorts(2)
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	dir := t.TempDir()
	rules, err := filepath.Abs("../../docs/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"peer.yaml": fmt.Sprintf("data_dir: %s/d\nsocket: %[1]s/s/peer.sock\nmetrics_listen: 127.0.0.1:%d\n", dir, port),
		"prometheus.yml": fmt.Sprintf("global: {scrape_interval: 2s, evaluation_interval: 1s}\nrule_files: [%q]\n"+
			"scrape_configs: [{job_name: acme, static_configs: [{targets: ['localhost:%d']}]}]\n", rules, port),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	ctx, stopNode := context.WithCancel(t.Context())
	var daemon sync.WaitGroup
	defer daemon.Wait()
	defer stopNode()
	app := command.App()
	app.ErrWriter = t.Output()
	daemon.Go(func() { command.Run(ctx, app, []string{"peer", "run", "--config", dir + "/peer.yaml"}) })

	address := fmt.Sprint("127.0.0.1:", port+1)
	server := exec.Command(prometheus, "--config.file", dir+"/prometheus.yml", "--storage.tsdb.path", dir+"/tsdb", "--web.listen-address", address)
	server.Stderr = t.Output()
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	defer server.Wait()
	defer server.Process.Kill()

	waitForSeries := func(query string) {
		t.Helper()
		deadline := time.Now().Add(2 * patience)
		for !strings.Contains(ask("http://"+address+"/api/v1/query?query="+url.QueryEscape(query)), `"job":"acme"`) {
			if time.Now().After(deadline) {
				t.Fatalf("no series for %s", query)
			}
			time.Sleep(200 * time.Millisecond)
		}
	}
	waitForSeries("quorate_quorum == 1 and etcd_server_has_leader == 1")
	stopNode()
	waitForSeries(`ALERTS{alertname="QuorateDown"}`)
}
