package node

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node/internal/files"
	"github.com/quorate/quorate/recipes"
)

// Remote is a node seen from another process of the same machine, through its
// control socket.
type Remote struct {
	Socket string // the socket's path; "" means the default socket of [Dial]
}

// usualSocket returns the default socket, which the commands of peer use too.
func usualSocket() string { return cmp.Or(os.Getenv("PEER_SOCKET"), "/run/peer/peer.sock") }

// Status is [Node.Status] of the remote node. It returns [ErrSocket] when
// nothing answers.
func (r Remote) Status(ctx context.Context) (Status, error) {
	var s Status
	resp, err := r.get(ctx, statusPath, "")
	if err != nil {
		return s, err
	}
	defer resp.Body.Close()
	if err := r.decode(io.LimitReader(resp.Body, 1<<20), &s); err != nil {
		return s, fmt.Errorf("read status: %w", err)
	}
	if s.Version != StatusVersion {
		return s, fmt.Errorf("read status: its version is %d, this build knows %d", s.Version, StatusVersion)
	}
	return s, nil
}

// Events is [Node.Events] of the remote node. Its last element has an error if
// ctx or the connection ended. That error wraps io.EOF if the node is gone. The
// stream can be resumed after the last ID.
func (r Remote) Events(ctx context.Context, opts ...EventOptions) iter.Seq2[Event, error] {
	o := first(opts)
	return func(yield func(Event, error) bool) {
		path := "/v1/events"
		if o.Backlog {
			path += "?follow=false"
		}
		resp, err := r.get(ctx, path, o.After)
		if err != nil {
			yield(Event{}, err)
			return
		}
		defer resp.Body.Close()
		lines := bufio.NewScanner(resp.Body)
		lines.Buffer(nil, 1<<20)
		for lines.Scan() {
			data, ok := strings.CutPrefix(lines.Text(), "data: ")
			if !ok {
				continue
			}
			var e Event
			if err := json.Unmarshal([]byte(data), &e); err != nil {
				yield(Event{}, fmt.Errorf("read event: %w", err))
				return
			}
			if !yield(e, nil) {
				return
			}
		}
		switch err := lines.Err(); {
		case ctx.Err() != nil:
			yield(Event{}, context.Cause(ctx))
		case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET):
			yield(Event{}, fmt.Errorf("read events: the node was killed: %w", io.EOF))
		case err != nil:
			yield(Event{}, fmt.Errorf("read events: %w", err))
		case !o.Backlog:
			yield(Event{}, fmt.Errorf("read events: the node closed the stream: %w", io.EOF))
		}
	}
}

// WaitReady waits until Start has returned in the remote node. If quorum is
// true, it waits until [Node.Ready] would return nil there. It also waits for a
// node that has not been started yet. If ctx ends first, the error wraps ctx's error, and also
// [ErrNoQuorum] if quorum was missing.
func (r Remote) WaitReady(ctx context.Context, quorum bool) error {
	if !quorum {
		return r.wait(ctx, r.runs)
	}
	return r.wait(ctx, r.ready)
}

// WaitHealthy waits until [Node.Healthy] returns nil in the remote node, which may still be starting.
// Use it for a probe that restarts a hung node: a lack of quorum is no reason for a restart.
func (r Remote) WaitHealthy(ctx context.Context) error {
	return r.wait(ctx, func(ctx context.Context) error {
		resp, err := r.get(ctx, "/livez", "")
		if errors.Is(err, errOlder) {
			return nil // the node answers, but is too old to have this route
		}
		if err != nil {
			return err
		}
		resp.Body.Close()
		return nil
	})
}

// WaitSettled waits until [Node.Settled] would return nil in the remote node, so that you may go on
// with the next machine. It also waits for a node that has not been started yet. A node of an older
// version says only whether it is ready. It returns the same errors as WaitReady.
func (r Remote) WaitSettled(ctx context.Context) error {
	return r.wait(ctx, func(ctx context.Context) error {
		if err := r.ready(ctx); err != nil {
			return err
		}
		resp, err := r.get(ctx, "/readyz?settled=true", "")
		if err != nil {
			return err
		}
		resp.Body.Close()
		return nil
	})
}

// wait tries until ready returns nil, or ctx ends.
func (r Remote) wait(ctx context.Context, ready func(context.Context) error) error {
	var missing error // the error of the last try that ctx did not cut short
	for {
		err := ready(ctx)
		if err == nil {
			return nil
		}
		if missing == nil || ctx.Err() == nil {
			missing = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w (%w)", missing, context.Cause(ctx))
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// runs returns nil if Start has returned in the remote node.
func (r Remote) runs(ctx context.Context) error {
	s, err := r.Status(ctx)
	if err != nil {
		return err
	}
	if s.Phase == Starting || s.Phase == Stopped {
		return fmt.Errorf("wait for node: it is %s", s.Phase)
	}
	return nil
}

// ready returns nil if the remote node is [Node.Ready].
func (r Remote) ready(ctx context.Context) error {
	if err := r.runs(ctx); err != nil {
		return err
	}
	resp, err := r.get(ctx, "/readyz", "")
	if err != nil {
		return fmt.Errorf("wait for quorum: %w: %w", ErrNoQuorum, err)
	}
	resp.Body.Close()
	return nil
}

func (r Remote) get(ctx context.Context, path, lastID string) (*http.Response, error) {
	return r.call(ctx, http.MethodGet, path, lastID, nil)
}

// answerError is a refusal that the node has sent.
type answerError struct {
	socket string
	code   int
	body   []byte
}

func (e *answerError) Error() string {
	return fmt.Sprintf("ask node on %s: %s", e.socket, bytes.TrimSpace(e.body))
}

// call returns the response only if its code is 200.
func (r Remote) call(ctx context.Context, method, path, lastID string, body io.Reader) (*http.Response, error) {
	r.Socket = cmp.Or(r.Socket, usualSocket())
	req, err := http.NewRequestWithContext(ctx, method, "http://node"+path, body)
	if err != nil {
		return nil, fmt.Errorf("ask node: %w", err)
	}
	if lastID != "" {
		req.Header.Set("Last-Event-ID", lastID)
	}
	resp, err := web.Unix(r.Socket).RoundTrip(req)
	var op *net.OpError
	if errors.As(err, &op) && op.Op == "dial" && ctx.Err() == nil {
		return nil, r.unreachable(op)
	}
	if (errors.Is(err, io.EOF) || hungUp(err)) && ctx.Err() == nil {
		return nil, r.ended(err)
	}
	if err != nil {
		return nil, fmt.Errorf("ask node on %s: %w", r.Socket, err)
	}
	if resp.StatusCode != http.StatusOK {
		b, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10))
		resp.Body.Close()
		if resp.StatusCode == http.StatusNotFound {
			return nil, r.unknown(ctx, path)
		}
		return nil, &answerError{r.Socket, resp.StatusCode, b}
	}
	return resp, nil
}

// hungUp reports whether the other end closed the connection during a read or a write.
// If net/http's reading goroutine notices that first, it closes our end, and the write
// fails with net.ErrClosed.
func hungUp(err error) bool {
	return errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) || errors.Is(err, net.ErrClosed)
}

// ended returns the error for a connection that broke before the whole answer had arrived.
func (r Remote) ended(err error) error {
	return socketProblem("the node on "+cmp.Or(r.Socket, usualSocket())+" ended before it answered", "it is being stopped or restarted",
		"wait for it with peer wait-ready, and ask again; if the request changes something, check first whether it took effect", errors.Join(ErrSocket, err))
}

// decode reads the answer into v.
func (r Remote) decode(answer io.Reader, v any) error {
	err := json.NewDecoder(answer).Decode(v)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || hungUp(err) {
		return r.ended(err)
	}
	return err
}

const statusPath = "/v1/status"

var errOlder = errors.New("node: of an older version")

// unknown explains why the server does not know a path. If the server does serve
// the status, it is a node of an older version. Otherwise the socket is not a control socket; it
// may be etcd's socket.
func (r Remote) unknown(ctx context.Context, path string) error {
	if path != statusPath {
		if _, err := r.Status(ctx); err == nil {
			return &Error{Err: errOlder, Problem: Problem{Code: "socket", What: "the node on " + r.Socket + " runs an older version than this program",
				Why: "it does not know " + path, Do: "restart it, if this version is installed there (systemctl restart peer); until then use the program that it was started with"}}
		}
	}
	return socketProblem("what answers on "+r.Socket+" is not a control socket", "it does not know "+path, "name the node's peer.sock; etcd.sock beside it is for etcdctl", ErrSocket)
}

// unreachable explains why there is no connection.
func (r Remote) unreachable(err *net.OpError) error {
	if errors.Is(err, fs.ErrPermission) {
		return socketProblem("this user may not use "+r.Socket, err.Err.Error()+": the socket is for the user of the node, and for a group if its configuration names one",
			"use it as that user or as root, or set socket_group for the node and be in that group; for the socket of an application, set its group in apps", errors.Join(ErrSocket, err))
	}
	return socketProblem("no node answers on "+r.Socket, err.Err.Error(), "start one with peer dev or peer run (systemctl start peer, where systemd runs it), or name its socket with --socket or PEER_SOCKET", errors.Join(ErrSocket, err))
}

// beside returns this process's path to the etcd socket, in the directory of the control socket.
// The path that the node reports is valid only for the node. If one of the two processes runs in a
// container, that path may lead to a different node in this process's file system.
func beside(control, told string) string {
	dir, err := filepath.Abs(filepath.Dir(control))
	if fi, lerr := os.Lstat(control); err != nil || lerr != nil || fi.Mode()&fs.ModeSymlink != 0 {
		return told // the control socket is a symbolic link, so etcd's socket may be in another directory
	}
	return filepath.Join(dir, filepath.Base(told))
}

// reconnect makes a client reconnect soon after its node is back. gRPC's default
// backoff begins at a second and grows to two minutes. That protects a server
// with many clients on a network, but dialling a local socket costs nothing.
var reconnect = grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 500 * time.Millisecond},
	MinConnectTimeout: 5 * time.Second,
}

// Dial connects to the node whose control socket is at that path, from another
// process of the same machine, and returns a client for the same recipes that the
// node has. The caller must close the client, which releases what the client
// holds. The client outlives the node, and reconnects within a second after a
// restart. Dial returns [ErrSocket] when no node answers; ctx bounds the dialling
// only.
//
// The client names its node by the ID that the node has now. [Node.Accept] and
// [Node.TakeOver] change that ID; dial again after them.
//
// An empty path means the environment variable PEER_SOCKET, or else
// /run/peer/peer.sock, as for the commands of peer.
func Dial(ctx context.Context, socket string, opts ...recipes.Options) (*recipes.Client, error) {
	socket = cmp.Or(socket, usualSocket())
	s, err := Remote{Socket: socket}.Status(ctx)
	if err != nil {
		return nil, err
	}
	if s.Etcd.Socket == "" {
		return nil, socketProblem("the node on "+socket+" has no etcd socket", "it is "+string(s.Phase), "wait for it: peer wait-ready --socket "+problem.Word(socket), ErrSocket)
	}
	etcd := beside(socket, s.Etcd.Socket)
	c, err := clientv3.New(clientv3.Config{
		Endpoints:   []string{(&url.URL{Scheme: "unix", Path: etcd}).String()},
		DialTimeout: 5 * time.Second,
		DialOptions: []grpc.DialOption{grpc.WithConnectParams(reconnect)},
		Logger:      zap.NewNop(),
	})
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", etcd, err)
	}
	o := first(opts)
	o.CloseEtcd = true
	o.Files = files.Remote{Web: web.Unix(socket), Host: "node"}
	o.Node = cmp.Or(o.Node, s.ID)
	if o.Machines == nil {
		o.Machines = func() int { return max(machinesOf(s.Members), s.Machines) }
	}
	if o.Owner == "" {
		host, _ := os.Hostname()
		o.Owner = fmt.Sprintf("%s:%d", cmp.Or(host, "unknown"), os.Getpid())
	}
	tell, also := &reporter{to: Remote{Socket: socket}, owner: o.Owner}, o.Notify
	o.Notify = func(e recipes.Event) {
		tell.tell(e)
		if also != nil {
			also(e)
		}
	}
	c.Watcher = reporting{c.Watcher, tell}
	rc, err := recipes.New(c, o)
	if err != nil {
		c.Close()
		return nil, err
	}
	return rc, nil
}
