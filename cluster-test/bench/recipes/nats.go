package recipes

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/cluster-test/rig"
)

// brokers are three NATS servers with JetStream in this process, set up to give the same guarantees
// as a node: mutual TLS between them, every write on the disks of a majority before it is
// confirmed, and clients in process.
type brokers struct {
	servers []*server.Server
	conns   []*nats.Conn
	streams []jetstream.JetStream
}

func startBrokers(ctx context.Context, dir string) (_ *brokers, err error) {
	b := &brokers{}
	defer func() {
		if err != nil {
			b.close()
		}
	}()
	addrs, release, err := rig.Loopback(3)
	if err != nil {
		return nil, err
	}
	defer release() // they listen by then
	secure, err := mutualTLS()
	if err != nil {
		return nil, err
	}
	var routes []*url.URL
	for _, a := range addrs {
		routes = append(routes, &url.URL{Scheme: "nats-route", Host: a.String()})
	}
	for i, a := range addrs {
		s, err := server.NewServer(&server.Options{
			ServerName: fmt.Sprint("n", i+1), Host: "127.0.0.1", Port: server.RANDOM_PORT, NoSigs: true, NoLog: true, Routes: routes,
			JetStream: true, StoreDir: filepath.Join(dir, fmt.Sprint("nats", i+1)), SyncAlways: true,
			Cluster: server.ClusterOpts{Name: "bench", Host: "127.0.0.1", Port: int(a.Port()), TLSConfig: secure, TLSTimeout: 10},
		})
		if err != nil {
			return nil, err
		}
		b.servers = append(b.servers, s)
		s.Start()
	}
	for _, s := range b.servers {
		if !s.ReadyForConnections(setupTimeout) {
			return nil, errors.New("a NATS server did not start")
		}
		c, err := nats.Connect("", nats.InProcessServer(s))
		if err != nil {
			return nil, err
		}
		js, err := jetstream.New(c)
		if err != nil {
			c.Close()
			return nil, err
		}
		b.conns, b.streams = append(b.conns, c), append(b.streams, js)
	}
	ctx, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()
	for { // until the three have a leader
		if err = b.stream(ctx, "ready"); err == nil {
			return b, b.drop(ctx, "ready")
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return nil, fmt.Errorf("the NATS servers form no cluster: %w", err)
		}
	}
}

// stream makes a queue that three servers have, and of which each item is handled once.
func (b *brokers) stream(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	_, err := b.streams[0].CreateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: []string{name}, Replicas: 3, Retention: jetstream.WorkQueuePolicy, Storage: jetstream.FileStorage})
	return err
}

// leader returns the index of the server that leads a stream.
func (b *brokers) leader(ctx context.Context, name string) (int, error) {
	stream, err := b.streams[0].Stream(ctx, name)
	if err != nil {
		return 0, err
	}
	for i, s := range b.servers {
		if s.Name() == stream.CachedInfo().Cluster.Leader {
			return i, nil
		}
	}
	return 0, fmt.Errorf("the stream %s has no leader", name)
}

func (b *brokers) drop(ctx context.Context, name string) error {
	return b.streams[0].DeleteStream(ctx, name)
}

func (b *brokers) close() {
	for _, c := range b.conns {
		c.Close()
	}
	var wg sync.WaitGroup
	for _, s := range b.servers {
		wg.Go(func() {
			s.Shutdown()
			s.WaitForShutdown()
		})
	}
	wg.Wait()
}

// fill puts n items into a stream, without waiting for each.
func (b *brokers) fill(ctx context.Context, name string, n int) error {
	for i := range n {
		f, err := b.streams[0].PublishAsync(name, []byte(job))
		if err != nil {
			return err
		}
		if i%1000 != 999 && i != n-1 {
			continue
		}
		select {
		case <-f.Ok():
		case err := <-f.Err():
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	select {
	case <-b.streams[0].PublishAsyncComplete():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// drain takes n items with 16 consumers on three servers, each of which confirms an item and
// waits for the answer before it takes the next.
func (b *brokers) drain(ctx context.Context, name string, n int) (time.Duration, error) {
	if _, err := b.streams[0].CreateConsumer(ctx, name, jetstream.ConsumerConfig{Durable: "workers", AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: 1000}); err != nil {
		return 0, err
	}
	var takers []jetstream.MessagesContext
	defer func() {
		for _, m := range takers {
			m.Stop()
		}
	}()
	for i, some := range consumers {
		c, err := b.streams[i].Consumer(ctx, name, "workers")
		if err != nil {
			return 0, err
		}
		for range some {
			m, err := c.Messages(jetstream.PullMaxMessages(100))
			if err != nil {
				return 0, err
			}
			takers = append(takers, m)
		}
	}
	start := time.Now()
	all := make(chan struct{})
	var done atomic.Int64
	errs := make(chan error, len(takers))
	for _, m := range takers {
		go func() {
			for {
				item, err := m.Next()
				if err != nil { // stopped: the others have had the last ones
					return
				}
				if err := item.DoubleAck(ctx); err != nil {
					errs <- err
					return
				}
				if done.Add(1) == int64(n) {
					close(all)
				}
			}
		}()
	}
	select {
	case <-all:
		return time.Since(start), nil
	case err := <-errs:
		return 0, err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// mutualTLS returns the settings of all servers: one certificate that they all have, and which
// the others demand.
func mutualTLS() (*tls.Config, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	of := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, of, of, &key.PublicKey, key)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	pool.AddCert(cert)
	return &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key, Leaf: cert}},
		RootCAs:      pool, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS13,
	}, nil
}
