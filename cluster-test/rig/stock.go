package rig

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/quorate/quorate/cluster-test/slowsync"
	"github.com/quorate/quorate/internal/wait"
)

// Build builds a program into the site's directory, unless it is there already, and returns its path.
func (s *Site) Build(ctx context.Context, name, pkg string) (string, error) {
	path := filepath.Join(s.Dir, name)
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	out, err := exec.CommandContext(ctx, "go", "build", "-o", path, pkg).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("build %s: %w\n%s", pkg, err, out)
	}
	return path, nil
}

// A StockMember is a process of etcd's own program, with etcd's defaults. Benchmarks must not embed their baseline:
// any package that they link could change etcd's global settings.
type StockMember struct {
	Program
	Dir    string         // the data directory; may be changed before Start
	Disk   *slowsync.Disk // nil for the machine's disk; may be changed before Start
	Socket string         // serves clients without TLS

	site   *Site
	args   []string
	log    string
	tlsURL string
	tls    transport.TLSInfo
}

// A StockCluster is the members of one stock etcd cluster, on loopback.
type StockCluster []*StockMember

// StockOptions configure a StockCluster.
type StockOptions struct {
	Members   int
	PeerTLS   bool // members use mutual TLS, as nodes do
	ClientTLS bool // each member has a port for DialTLS
}

// NewStock prepares a cluster in a new directory below parent. It starts no process.
func (s *Site) NewStock(ctx context.Context, parent string, o StockOptions) (StockCluster, error) {
	etcd, err := s.Build(ctx, "etcd", "go.etcd.io/etcd/server/v3")
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(parent, "e")
	if err != nil {
		return nil, err
	}
	addrs, err := s.Loopback(2 * o.Members)
	if err != nil {
		return nil, err
	}
	cert, err := writeCertificate(dir)
	if err != nil {
		return nil, fmt.Errorf("make a certificate: %w", err)
	}
	var cluster StockCluster
	var founders []string
	for i := range o.Members {
		base := filepath.Join(dir, nameOf(i))
		m := &StockMember{Dir: base, Socket: base + ".sock", site: s, args: []string{etcd, "--name", nameOf(i)}, log: base + ".log", tls: cert}
		peerURL := "http://" + addrs[i].String()
		if o.PeerTLS {
			peerURL = "https://" + addrs[i].String()
			m.args = append(m.args, "--peer-cert-file", cert.CertFile, "--peer-key-file", cert.KeyFile,
				"--peer-trusted-ca-file", cert.TrustedCAFile, "--peer-client-cert-auth")
		}
		clientURLs := "unix://" + m.Socket
		if o.ClientTLS {
			m.tlsURL = "https://" + addrs[o.Members+i].String()
			clientURLs += "," + m.tlsURL
			// On a TLS port that also serves HTTP, etcd routes gRPC through net/http, which is slower.
			m.args = append(m.args, "--cert-file", cert.CertFile, "--key-file", cert.KeyFile, "--listen-client-http-urls", "unix://"+base+".http")
		}
		m.args = append(m.args, "--listen-peer-urls", peerURL, "--initial-advertise-peer-urls", peerURL,
			"--listen-client-urls", clientURLs, "--advertise-client-urls", clientURLs)
		founders = append(founders, nameOf(i)+"="+peerURL)
		cluster = append(cluster, m)
	}
	for _, m := range cluster {
		m.args = append(m.args, "--initial-cluster", strings.Join(founders, ","))
	}
	return cluster, nil
}

// Start starts the member's process.
func (m *StockMember) Start() (err error) {
	args := slices.Concat(m.args, []string{"--data-dir", m.Dir})
	m.Program, err = m.site.Launch(Launch{Args: args, Log: m.log, Mute: true, Disk: m.Disk})
	return err
}

// Ready waits until a linearizable read succeeds.
func (m *StockMember) Ready(ctx context.Context) error {
	c, err := DialStock(ctx, m.Socket)
	if err != nil {
		return m.Explain(err)
	}
	c.Close()
	return nil
}

// DialStock returns a client of the member at that socket, once a linearizable read has succeeded.
func DialStock(ctx context.Context, socket string) (*clientv3.Client, error) {
	return dialStock(ctx, "unix://"+socket, nil)
}

// DialTLS is like DialStock, over TCP and TLS. It requires StockOptions.ClientTLS.
func (m *StockMember) DialTLS(ctx context.Context) (*clientv3.Client, error) {
	config, err := m.tls.ClientConfig()
	if err != nil {
		return nil, err
	}
	return dialStock(ctx, m.tlsURL, config)
}

func dialStock(ctx context.Context, endpoint string, config *tls.Config) (*clientv3.Client, error) {
	// gRPC's default backoff would add a second to etcd's start.
	const retry = 10 * time.Millisecond
	reconnect := grpc.WithConnectParams(grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: retry, Multiplier: 1, MaxDelay: retry},
		MinConnectTimeout: patience,
	})
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, TLS: config, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{reconnect}})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		_, err := c.Get(ctx, "/ready")
		if err == nil {
			return c, nil
		}
		if !wait.Sleep(ctx, retry) {
			c.Close()
			return nil, fmt.Errorf("read from stock etcd at %s: %w", endpoint, err)
		}
	}
}

// IsLeader reports whether the only endpoint of c is the raft leader. An unreachable member is not.
func IsLeader(ctx context.Context, c *clientv3.Client) bool {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	s, err := c.Status(ctx, c.Endpoints()[0])
	return err == nil && s.Leader == s.Header.MemberId
}

// Start starts all members, and waits until they are ready.
func (c StockCluster) Start(ctx context.Context) error {
	for _, m := range c {
		if err := m.Start(); err != nil {
			return err
		}
	}
	return c.Ready(ctx)
}

// Ready waits until all members are ready.
func (c StockCluster) Ready(ctx context.Context) error {
	return All(c, func(m *StockMember) error { return m.Ready(ctx) })
}

// Remove kills all members, and deletes their data.
func (c StockCluster) Remove() {
	for _, m := range c {
		m.Off()
		os.RemoveAll(m.Dir)
	}
}
