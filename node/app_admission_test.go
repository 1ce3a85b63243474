package node_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

func passwordFile(t *testing.T, text string) string {
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// A port with its own CA admits exactly that CA's certificates. The node neither issues nor revokes them.
func TestAppOwnCA(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	end := time.Now().Add(24 * time.Hour)
	port := reservePorts(t, 2)
	own := a.member(t, "etcd", end)
	n, ctx := start(t, node.Config{Apps: []node.App{
		{Name: "k8s", Port: port, CAFile: own.CAFile, CertFile: own.CertFile, KeyFile: own.KeyFile},
		{Name: "shop", Port: port + 1, PasswordFile: passwordFile(t, "p"), CertFile: own.CertFile, KeyFile: own.KeyFile},
	}}), testContext(t, time.Minute)
	get := func(port int, path string, certs ...tls.Certificate) (string, error) {
		c := appTLS(string(must(os.ReadFile(own.CAFile))), certs...)
		c.ServerName = own.ServerName
		return appRequestText(ctx, &http.Transport{TLSClientConfig: c, DisableKeepAlives: true}, "GET", fmt.Sprint("https://127.0.0.1:", port, path), "")
	}
	pair := func(files node.TLS) []tls.Certificate {
		return []tls.Certificate{must(tls.LoadX509KeyPair(files.CertFile, files.KeyFile))}
	}
	client := pair(a.member(t, "any name", end))
	if err := os.WriteFile(own.KeyFile, nil, 0o600); err != nil { // a renewal is half done
		t.Fatal(err)
	}
	if got, err := get(port, "/v1/locks", client...); !strings.HasPrefix(got, "200 ") {
		t.Errorf("with a certificate of that CA: %s, %v", got, err)
	}
	for whose, certs := range map[string][]tls.Certificate{"no": nil,
		"another CA's": pair(newAuthority(t).member(t, "etcd", end)), "the cluster's": {appPair(must(n.AppCertificate(ctx, "shop")))}} {
		if got, err := get(port, "/version", certs...); err == nil {
			t.Errorf("with %s certificate: %s", whose, got)
		}
	}
	if got, err := get(port+1, "/v1/locks"); !strings.HasPrefix(got, "401 ") {
		t.Errorf("without the password: %s, %v", got, err)
	}
	_, err := n.AppCertificate(ctx, "k8s")
	for _, err := range []error{err, n.RevokeAppCertificates(ctx, "k8s")} {
		if !errors.Is(err, node.ErrApp) || !strings.Contains(err.Error(), "ca_file") {
			t.Errorf("want a refusal that names ca_file, got %v", err)
		}
	}
}

// A plaintext port without a password rejects host names that a third-party web page could use. The ZooKeeper port
// admits the same callers.
func TestAppPlain(t *testing.T) {
	t.Parallel()
	port := reservePorts(t, 2)
	greet := func(ctx context.Context, c *clientv3.Client, l net.Listener, o node.ZooKeeperOptions) error {
		defer context.AfterFunc(ctx, func() { l.Close() })()
		o.Report([]node.Problem{{Code: "of-zookeeper"}})
		return http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, o.App) }))
	}
	n := start(t, node.Config{
		Name:      "n1.acme.lan",
		ZooKeeper: greet,
		Apps:      []node.App{{Name: "shop", Port: port, ZooKeeper: port + 1, Listen: "0.0.0.0", Plain: "192.0.2.0/24"}},
	})
	ctx, web := testContext(t, time.Minute), &http.Transport{DisableKeepAlives: true}
	for host, want := range map[string]int{"192.0.2.1:2379": 200, "[fd00::1]": 200, "etcd:2379": 200,
		"N1.acme.lan:1": 200, "pages.example": 421, "n1.acme.lan.example:2379": 421} {
		r := must(http.NewRequestWithContext(ctx, "GET", fmt.Sprint("http://127.0.0.1:", port, "/v1/locks"), nil))
		r.Host = host
		a := must(web.RoundTrip(r))
		a.Body.Close()
		if a.StatusCode != want {
			t.Errorf("%s: %s", host, a.Status)
		}
	}
	if got := must(appRequestText(ctx, web, "GET", fmt.Sprint("http://127.0.0.1:", port, "/v1/locks"),
		"", "Sec-Fetch-Site", "cross-site")); !strings.HasPrefix(got, "403 ") {
		t.Errorf("from a page of another site: %s", got)
	}
	if got := must(appRequestText(ctx, web, "GET", fmt.Sprint("http://127.0.0.1:", port+1), "")); got != "200 shop" {
		t.Errorf("the port for ZooKeeper: %s", got)
	}
	awaitProblemText(t, n, "of-zookeeper")
	if info := must(node.Remote{Socket: n.Socket()}.Apps(ctx))[0]; info.Plain != "192.0.2.0/24" || info.TLS || info.ZooKeeper == "" {
		t.Errorf("listed as %+v", info)
	}
	if err := n.RevokeAppCertificates(ctx, "shop"); !errors.Is(err, node.ErrApp) {
		t.Errorf("revocation on a port without certificates: %v", err)
	}
}

// No port is left unauthenticated by default, and Preflight detects unusable files.
func TestAppAdmissionRefused(t *testing.T) {
	t.Parallel()
	own, password := newAuthority(t).member(t, "etcd", time.Now().Add(time.Hour)), passwordFile(t, "p")
	large := passwordFile(t, strings.Repeat("x", 1<<20+1))
	for want, a := range map[string]node.App{
		"and no port":                  {PasswordFile: password},
		"takes the network":            {Port: 1, Listen: "0.0.0.0", Plain: "true"},
		"plain and certificates":       {Port: 1, Listen: "0.0.0.0", Plain: "10.0.0.0/8", CAFile: own.CAFile},
		"plain and a port on loopback": {Port: 1, Plain: "10.0.0.0/8"},
		"incomplete certificates":      {Port: 1, CAFile: own.CAFile},
		"no client authentication":     {Port: 1, Listen: "0.0.0.0", CertFile: own.CertFile, KeyFile: own.KeyFile},
		"only a password would guard":  {Port: 1, ZooKeeper: 2, PasswordFile: password},
		"zookeeper.Serve":              {ZooKeeper: 2},
		"port 1 twice":                 {Port: 1, ZooKeeper: 1},
		"no port for them":             {ZooKeeperMaxSession: time.Minute},
		"between 1 and 16 MiB":         {ZooKeeper: 2, ZooKeeperMaxRequest: 16<<20 + 1},
		"quota to at least 80MiB":      {ZooKeeper: 2, ZooKeeperMaxRequest: 10 << 20},
		"between 4 s and an hour":      {ZooKeeper: 2, ZooKeeperMaxSession: 61 * time.Minute},
		"has no certificate in PEM":    {Port: 1, CAFile: password, CertFile: own.CertFile, KeyFile: own.KeyFile},
		"password: larger than":        {Port: 1, PasswordFile: large},
		"larger than 1048576 bytes":    {Port: 1, CAFile: large, CertFile: own.CertFile, KeyFile: own.KeyFile},
		"larger than":                  {Port: 1, CAFile: own.CAFile, CertFile: own.CertFile, KeyFile: large},
		"exactly one line":             {Port: 1, PasswordFile: passwordFile(t, " \n")},
	} {
		a.Name = "a"
		if err := (node.Config{Apps: []node.App{a}}).Preflight(); !errors.Is(err, node.ErrConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %s", a, err, want)
		}
	}
	for _, size := range []int64{-1, 100 << 20, 9 << 30} {
		if _, err := (node.Config{Database: size}).Check(); !errors.Is(err, node.ErrConfig) {
			t.Errorf("a database of %d bytes: %v", size, err)
		}
	}
}

// Restored data is served only once a majority of the join list is up. The same two nodes then show that a larger
// database size applies once both set it, that they accept each other's tokens, and that mismatched port settings are
// reported.
func TestAppsOfRestoredData(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx := testContext(t, time.Minute)
	cfgs := clusterConfigs(t, 3)
	port := reservePorts(t, 2)
	password := passwordFile(t, "p")
	source := start(t, node.Config{})
	put(t, ctx, source)
	saved := must(source.SaveSnapshot(ctx))
	for i := range cfgs[:2] {
		cfgs[i].StartAlone, cfgs[i].Apps = true, []node.App{{Name: "shop", Port: port + i, PasswordFile: password}}
	}
	cfgs[0].Database = 1 << 30
	if err := os.Mkdir(cfgs[0].DataDir, 0o700); err != nil {
		t.Fatal(err)
	}
	must(node.Restore(ctx, node.Config{DataDir: cfgs[0].DataDir, Logger: slog.New(slog.DiscardHandler)}, saved.Path))
	post := func(i int, path, token, body string) string {
		got, _ := appRequestText(ctx, &http.Transport{DisableKeepAlives: true}, "POST",
			fmt.Sprint("http://127.0.0.1:", port+i, "/v3/", path), body, "Authorization", token)
		return got
	}
	first := start(t, cfgs[0])
	awaitProblemText(t, first, "app-waits", "1 of 2")
	if got := post(0, "cluster/member/list", "", "{}"); got != "" {
		t.Errorf("the port is open: %s", got)
	}

	second := start(t, cfgs[1])
	var token string
	eventually(t, "the application is served", first, func() bool {
		token = regexp.MustCompile(`[0-9a-f]{64}`).FindString(post(0, "auth/authenticate", "", `{"password":"p"}`))
		return strings.HasPrefix(post(1, "kv/put", token, `{"key":"aw=="}`), "200 ")
	})
	quotaIs := func(want int64) func() bool {
		return func() bool {
			s, err := first.Etcd().Status(ctx, first.Etcd().Endpoints()[0])
			return err == nil && s.DbSizeQuota == want && first.Status().Etcd.Quota == want
		}
	}
	awaitProblemText(t, first, "database-differs", "n2")
	eventually(t, "the smaller database size applies", first, quotaIs(512<<20))

	second.Close()
	cfgs[1].Database, cfgs[1].Apps[0].PasswordFile = 2<<30, ""
	second = start(t, cfgs[1])
	eventually(t, "the larger database size applies", first, quotaIs(1<<30))
	awaitProblemText(t, second, "app-ports-differ", "n1")
}

// Machines outside the join list may start first, and take all places. One of them then makes room for a listed machine.
func TestRestoredAppWithUnlistedMembers(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx := testContext(t, 2*time.Minute)
	cfgs := clusterConfigs(t, 6)
	join := joinOf(cfgs[:3]...)
	for i := range cfgs {
		cfgs[i].Join, cfgs[i].StartAlone = join, true
	}
	port := reservePorts(t, 1)
	cfgs[0].Apps = []node.App{{Name: "shop", Port: port}}
	source := start(t, node.Config{})
	put(t, ctx, source)
	saved := must(source.SaveSnapshot(ctx))
	if err := os.Mkdir(cfgs[0].DataDir, 0o700); err != nil {
		t.Fatal(err)
	}
	must(node.Restore(ctx, node.Config{DataDir: cfgs[0].DataDir, Logger: slog.New(slog.DiscardHandler)}, saved.Path))
	served := func() bool {
		got, _ := appRequestText(ctx, &http.Transport{DisableKeepAlives: true}, "POST", fmt.Sprint("http://127.0.0.1:", port, "/v3/kv/put"), `{"key":"aw=="}`)
		return strings.HasPrefix(got, "200 ")
	}

	first := start(t, cfgs[0])
	for _, cfg := range cfgs[3:] {
		start(t, cfg)
	}
	eventually(t, "all places are taken", first, func() bool {
		list, err := first.Etcd().MemberList(ctx)
		return err == nil && len(list.Members) == 4
	})
	awaitProblemText(t, first, "app-waits", "1 of 2")
	if served() {
		t.Error("machines outside the join list count")
	}
	start(t, cfgs[1])
	eventually(t, "the application is served", first, served)
}
