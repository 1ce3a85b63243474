package formation

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"runtime"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/node"
)

const (
	httpStreams = 192 // as many as a node serves
	httpAnswers = 3000
	httpWarm    = 300
)

// HTTP measures the control sockets of three nodes. The request for the leader alternates with the
// same read at the gateway of bare etcd, whose three members run beside the nodes: both ask a
// majority, over one warm connection to a socket.
func HTTP(ctx context.Context, say func(format string, args ...any)) ([]figure.Row, error) {
	s, end, err := newSite(ctx, say)
	if err != nil {
		return nil, err
	}
	defer end()
	t, err := s.formed(ctx)
	if err != nil {
		return nil, err
	}
	defer t.end()
	leader, others, err := t.awaitLeader(ctx)
	if err != nil {
		return nil, err
	}
	stands, err := s.Start(filepath.Join(t.dir, "election.log"), s.peer, "election", "run", "vip", "--value", "box1", "--socket", leader.Socket(), "--", "sleep", "600")
	if err != nil {
		return nil, err
	}
	defer stands.Off()
	bare, _, end, err := s.bare(ctx, [2]time.Duration{})
	defer end()
	if err != nil {
		return nil, fmt.Errorf("bare etcd: %w", err)
	}
	gateway, follower, err := gateways(ctx, bare)
	if err != nil {
		return nil, fmt.Errorf("bare etcd: %w", err)
	}
	load := figure.Load()
	var rows []figure.Row
	for _, one := range []struct {
		where string
		b     *rig.Daemon
		etcd  *http.Client
	}{{"leader", leader, gateway}, {"follower", others[0], follower}} {
		times, err := answers(ctx, one.b, one.etcd)
		if err != nil {
			return nil, fmt.Errorf("on the %s: %w", one.where, err)
		}
		own, theirs := figure.Quantile(times[0], 0.5), figure.Quantile(times[1], 0.5)
		say("on the %s the fastest tenth took %v, at the gateway %v", one.where, figure.Quantile(times[0], 0.1), figure.Quantile(times[1], 0.1))
		rows = append(rows, figure.AtMost("who leads, over HTTP on raft's "+one.where+", beside the same read at etcd's gateway", figure.Milliseconds(own), "ms", 1, "p50").Beside(figure.Milliseconds(theirs)))
	}
	idle, err := streams(ctx, "/v1/events", "/v1/elections/vip", "/v1/settings/limits")
	if err != nil {
		return nil, err
	}
	rows = append(rows, idle...)
	say("load %s before and %s after", load, figure.Load())
	return rows, nil
}

// over is a client of the server behind a socket.
func over(socket string) *http.Client {
	return &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}}
}

// answers returns what the node's answers took, and the gateway's.
func answers(ctx context.Context, b *rig.Daemon, gateway *http.Client) (times [2][]time.Duration, err error) {
	client := over(b.Socket())
	defer client.CloseIdleConnections()
	question := rangeOf("/quorate/v1/election/vip/")
	for i := range httpAnswers + httpWarm {
		for k, ask := range []func() error{
			func() error { return fetch(ctx, client, http.MethodGet, "/v1/elections/vip/leader", nil, nil) },
			func() error { return fetch(ctx, gateway, http.MethodPost, "/v3/kv/range", question, nil) },
		} {
			began := time.Now()
			if err := ask(); err != nil {
				return times, err
			}
			if i >= httpWarm {
				times[k] = append(times[k], time.Since(began))
			}
		}
	}
	return times, nil
}

func fetch(ctx context.Context, c *http.Client, method, path string, body []byte, into any) error {
	req, err := http.NewRequestWithContext(ctx, method, "http://localhost"+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := c.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return errors.Join(err, fmt.Errorf("%s %s: %s %s", method, path, resp.Status, text))
	}
	if into == nil {
		return nil
	}
	return json.Unmarshal(text, into)
}

// rangeOf asks for the keys that begin with prefix.
func rangeOf(prefix string) []byte {
	end := []byte(prefix)
	end[len(end)-1]++
	text := base64.StdEncoding.EncodeToString
	return fmt.Appendf(nil, `{"key":%q,"range_end":%q}`, text([]byte(prefix)), text(end))
}

// gateways returns clients of the bare member that leads, and of another.
func gateways(ctx context.Context, ins []bareMember) (leader, follower *http.Client, err error) {
	for _, in := range ins {
		client := over(in.Socket)
		var status struct {
			Header struct {
				Member string `json:"member_id"`
			}
			Leader string
		}
		if err := fetch(ctx, client, http.MethodPost, "/v3/maintenance/status", []byte("{}"), &status); err != nil {
			return nil, nil, err
		}
		if status.Leader == status.Header.Member {
			leader = client
		} else {
			follower = client
		}
	}
	if leader == nil {
		return nil, nil, errors.New("its leader changed meanwhile")
	}
	if err := fetch(ctx, leader, http.MethodPost, "/v3/kv/put", fmt.Appendf(nil, `{"key":%q,"value":%q}`,
		base64.StdEncoding.EncodeToString([]byte("/quorate/v1/election/vip/694d8a1b2c3d4e5f.1")), base64.StdEncoding.EncodeToString([]byte(`{"owner":"box1:4711","since":"2026-01-01T00:00:00.001Z","v":1,"value":"box1"}`))), nil); err != nil {
		return nil, nil, err
	}
	return leader, follower, nil
}

// streams has a row for each path: the growth of a node's memory, by Go's statistics right after a
// collection. The kernel's figures would not show it, since streams first use memory that was
// already free. The readers are in this process too, as bare connections of less than 1 KiB each.
func streams(ctx context.Context, paths ...string) (rows []figure.Row, err error) {
	n, err := node.Start(ctx, node.Config{})
	if err != nil {
		return nil, err
	}
	defer n.Close()
	if err := n.Ready(ctx); err != nil {
		return nil, err
	}
	for _, path := range paths {
		before, open := inUse(), []net.Conn{}
		for range httpStreams {
			c, err := net.Dial("unix", n.Socket())
			if err != nil {
				return nil, err
			}
			defer c.Close()
			open = append(open, c)
			fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n", path)
			var status [12]byte
			if _, err := io.ReadFull(c, status[:]); err != nil || string(status[:]) != "HTTP/1.1 200" {
				return nil, fmt.Errorf("stream %s: %s, %w", path, status[:], err)
			}
		}
		if err := pause(ctx, time.Second); err != nil {
			return nil, err
		}
		rows = append(rows, figure.AtMost(fmt.Sprintf("%d idle streams of %s", httpStreams, path), inUse()-before, "MiB", 12, ""))
		for _, c := range open {
			c.Close()
		}
		if err := pause(ctx, time.Second); err != nil { // the node notices
			return nil, err
		}
	}
	return rows, nil
}

// inUse is the memory of heap and stacks in this process, in MiB.
func inUse() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // what had a finalizer
	runtime.ReadMemStats(&m)
	return float64(m.HeapInuse+m.StackInuse) / (1 << 20)
}
