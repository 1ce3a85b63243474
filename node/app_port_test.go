package node_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/node"
)

func appTLS(ca string, own ...tls.Certificate) *tls.Config {
	c := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: own}
	c.RootCAs.AppendCertsFromPEM([]byte(ca))
	return c
}

func appPair(c node.AppCertificate) tls.Certificate {
	return must(tls.X509KeyPair([]byte(c.Cert), []byte(c.Key)))
}

// On every node, a non-loopback port accepts only the application's certificates, until they are revoked. They grant
// access to nothing else. The second node is a client.
func TestAppCertificates(t *testing.T) {
	t.Parallel()
	secret := node.NewSecret()
	voter := clusterConfigs(t, 1)[0]
	voter.Secret = node.SecretText(secret)
	cfgs := []node.Config{voter, {Client: true, Cluster: voter.Cluster, Join: voter.Join, Secret: voter.Secret}}
	ctx := testContext(t, time.Minute)
	var urls []string
	var nodes []*node.Node
	for _, cfg := range cfgs {
		port := reservePorts(t, 1)
		cfg.Apps = []node.App{{Name: "traefik", Port: port, Listen: "0.0.0.0"}, {Name: "shop"}}
		urls, nodes = append(urls, fmt.Sprint("https://127.0.0.1:", port)), append(nodes, start(t, cfg))
		if err := nodes[len(nodes)-1].Ready(ctx); err != nil {
			t.Fatal(err)
		}
	}
	n := nodes[0]
	remote := node.Remote{Socket: n.Socket()}
	made := must(remote.AppCertificate(ctx, "traefik"))
	get := func(url string, own ...tls.Certificate) (string, error) {
		return appRequestText(ctx, &http.Transport{TLSClientConfig: appTLS(made.CA, own...), ForceAttemptHTTP2: true, DisableKeepAlives: true}, "GET", url, "")
	}
	_, member, err := must(pki.Derive(must(pki.ParseSecret(secret)), voter.Cluster)).Mint(pki.RoleVoter, 0, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	foreign := must(must(pki.Derive(pki.NewSecret(), voter.Cluster)).MintApp("traefik", pki.Generation{}, 0, time.Now()))
	for _, url := range urls {
		if got := must(get(strings.Replace(url, "127.0.0.1", "localhost", 1)+"/v1/locks", appPair(made))); !strings.HasPrefix(got, "200 ") {
			t.Errorf("with its certificate: %s", got)
		}
		for whose, own := range map[string][]tls.Certificate{"no": nil, "a member's": {member.TLS()}, "another cluster's": {foreign.TLS()},
			"another application's": {appPair(must(n.AppCertificate(ctx, "shop")))}} {
			if got, err := get(url+"/version", own...); err == nil {
				t.Errorf("with %s certificate: %s", whose, got)
			}
		}
	}
	for _, port := range []string{fmt.Sprint(voter.BasePort + 1), fmt.Sprint(voter.BasePort + 2)} { // cluster RPC and raft
		opens := func(own tls.Certificate) bool {
			c := appTLS(made.CA, own)
			c.InsecureSkipVerify = true // only client authentication is under test
			_, err := appRequestText(ctx, &http.Transport{TLSClientConfig: c, DisableKeepAlives: true}, "GET", "https://127.0.0.1:"+port+"/version", "")
			return err == nil
		}
		if app, member := opens(appPair(made)), opens(member.TLS()); app || !member {
			t.Errorf("port %s of the members opens to the application: %v, to a member: %v", port, app, member)
		}
	}

	c := appEtcd(t, clientv3.Config{Endpoints: urls[1:], TLS: appTLS(made.CA, appPair(made))})
	watch := c.Watch(ctx, "k", clientv3.WithCreatedNotify())
	<-watch
	must(c.Put(ctx, "k", "v", clientv3.WithLease(must(c.KeepAliveOnce(ctx, must(c.Grant(ctx, 3600)).ID)).ID)))
	if e := <-watch; len(e.Events) != 1 || string(e.Events[0].Kv.Key) != "k" {
		t.Errorf("the watch delivered %v, %v", e.Events, e.Err())
	}
	eventually(t, "the ports of both nodes are named", n, func() bool {
		all := must(c.MemberList(ctx)).Members
		return len(all) == 2 && slices.Equal(all[1].ClientURLs, urls[:1])
	})
	all, status := must(c.MemberList(ctx)).Members, must(c.Status(ctx, urls[1]))
	if all[0].ID != status.Header.MemberId || all[1].ID != status.Leader || all[0].ID == all[1].ID || all[1].Name != n.Status().Name || status.DbSize == 0 {
		t.Errorf("the members %v do not fit the status %v", all, status)
	}
	c.Close()

	open := must((&http.Transport{TLSClientConfig: appTLS(made.CA, appPair(made))}).RoundTrip(
		must(http.NewRequestWithContext(ctx, "POST", urls[1]+"/v3/watch", strings.NewReader(`{"create_request": {"key": "eA=="}}`)))))
	defer open.Body.Close()
	if err := remote.RevokeAppCertificates(ctx, "traefik"); err != nil {
		t.Fatal(err)
	}
	if got, err := get(urls[0]+"/version", appPair(made)); err == nil {
		t.Fatalf("with a revoked certificate: %s", got)
	}
	for err = nil; err == nil; {
		_, err = open.Body.Read(make([]byte, 1024))
	}
	if ctx.Err() != nil {
		t.Fatal("an open connection has outlived its certificate")
	}
	if err := n.RemoveApp(ctx, "traefik", node.RemoveAppOptions{Force: true}); err != nil {
		t.Fatal(err)
	}
	if got, err := get(urls[1]+"/version", appPair(made)); err == nil {
		t.Errorf("with a revoked certificate, after a removal: %s", got)
	}
	next := appPair(must(remote.AppCertificate(ctx, "traefik", node.AppCertificateOptions{For: time.Hour})))
	must(get(urls[1]+"/version", next))
	if left := time.Until(next.Leaf.NotAfter); left > time.Hour || left < 30*time.Minute {
		t.Errorf("a certificate for an hour expires in %v", left)
	}
}

// A user-provided CA also signs the applications' certificates.
func TestAppOwnCertificates(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	end := time.Now().Add(24 * time.Hour)
	port := reservePorts(t, 1)
	cfg := node.Config{TLS: a.member(t, "acme member", end), Apps: []node.App{{Name: "traefik", Port: port, Listen: "0.0.0.0"}}}
	open := cfg
	open.TLS.AllowedCNs = nil
	if _, err := open.Check(); !errors.Is(err, node.ErrConfig) {
		t.Errorf("where each certificate is a member's: %v", err)
	}
	n, ctx := start(t, cfg), testContext(t, time.Minute)
	var refusal *node.Error
	if _, err := n.AppCertificate(ctx, "traefik"); !errors.As(err, &refusal) || !strings.Contains(refusal.Do, `"app traefik 0"`) {
		t.Errorf("a certificate from the node: %v", err)
	}
	for cn, want := range map[string]bool{"app traefik 0": true, "app traefik 1": false, "acme member": false} {
		own := a.member(t, cn, end)
		c := appTLS(string(must(os.ReadFile(own.CAFile))), must(tls.LoadX509KeyPair(own.CertFile, own.KeyFile)))
		c.ServerName = own.ServerName
		if _, err := appRequestText(ctx, &http.Transport{TLSClientConfig: c, DisableKeepAlives: true},
			"GET", fmt.Sprint("https://127.0.0.1:", port, "/version"), ""); (err == nil) != want {
			t.Errorf("%s: %v", cn, err)
		}
	}
}

// The port offers what etcd's clients, scripts and dashboards expect.
func TestAppPortAsEtcd(t *testing.T) {
	t.Parallel()
	port := reservePorts(t, 1)
	n, ctx := start(t, node.Config{Apps: []node.App{{Name: "shop", Port: port}}}), testContext(t, time.Minute)
	url, web := fmt.Sprint("http://127.0.0.1:", port), &http.Transport{DisableKeepAlives: true}
	must(n.Mutex("of-another").Lock(ctx))
	for _, c := range [][4]string{
		{"POST", "/v3/maintenance/status", "{}", `"dbSize":"1"`},
		{"POST", "/v3/auth/authenticate", `{"name": "root", "password": "any"}`, `"token":`},
		{"POST", "/v3beta/kv/put", `{"key": "YQ=="}`, `"revision":`},
		{"GET", "/metrics", "", `grpc_server_handled_total{grpc_code="OK",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1`},
		{"GET", "/metrics", "", "etcd_server_has_leader"},
	} {
		if got := must(appRequestText(ctx, web, c[0], url+c[1], c[2])); !strings.HasPrefix(got, "200 ") ||
			!strings.Contains(strings.ReplaceAll(got, `": "`, `":"`), c[3]) || strings.Contains(got, "quorate_") {
			t.Errorf("%s: %.300s", c[1], got)
		}
	}

	c := appEtcd(t, clientv3.Config{Endpoints: []string{url}, Username: "root", Password: "any"})
	from := must(c.Put(ctx, "f", "")).Header.Revision
	for i := range 3 {
		must(c.Put(ctx, fmt.Sprint("f", i), strings.Repeat("x", 1<<20)))
	}
	stream := must(pb.NewWatchClient(c.ActiveConnection()).Watch(ctx, grpc.MaxCallRecvMsgSize(2<<20)))
	create := &pb.WatchCreateRequest{Key: []byte("f"), RangeEnd: []byte("g"), StartRevision: from, Fragment: true}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
		t.Fatal(err)
	}
	for events := 0; events < 4; {
		a := must(stream.Recv())
		events += len(a.Events)
		if a.WatchId != 0 || a.Canceled {
			t.Fatalf("the first watch has the ID %d, and has ended: %v", a.WatchId, a.Canceled)
		}
	}
}
