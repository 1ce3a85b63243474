package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"

	"github.com/quorate/quorate/internal/listen"
)

// An apiserver is a running kube-apiserver.
type apiserver struct {
	cmd     *exec.Cmd
	url     string
	token   string
	client  *http.Client
	release func()
}

// startAPIServer starts one on the client ports of a store, with the certificates in ssl.
func (p programs) startAPIServer(ctx context.Context, s *store, ssl string) (*apiserver, error) {
	dir, err := os.MkdirTemp(p.dir, "apiserver")
	if err != nil {
		return nil, err
	}
	port, release, err := listen.ReservePorts(1)
	if err != nil {
		return nil, err
	}
	a := &apiserver{url: fmt.Sprint("https://127.0.0.1:", port), token: rand.Text(), release: release,
		client: &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true}}} // it signs its own certificate
	key := filepath.Join(ssl, "client.key")
	a.cmd = exec.Command(p.apiserver, "--etcd-servers", s.urls(), "--etcd-cafile", filepath.Join(ssl, "ca.pem"), "--etcd-certfile", filepath.Join(ssl, "client.pem"), "--etcd-keyfile", key,
		"--cert-dir", dir, "--bind-address", "127.0.0.1", "--advertise-address", "192.0.2.1", "--secure-port", fmt.Sprint(port), "--service-cluster-ip-range", "10.96.0.0/24",
		"--token-auth-file", filepath.Join(dir, "tokens"), "--service-account-key-file", key, "--service-account-signing-key-file", key, "--service-account-issuer", "https://localhost")
	err = os.WriteFile(filepath.Join(dir, "tokens"), []byte(a.token+",admin,1,system:masters\n"), 0o600)
	if err == nil {
		err = startLogged(a.cmd, filepath.Join(dir, "log"))
	}
	if err != nil {
		release()
		return nil, err
	}
	if err := await(ctx, "kube-apiserver is ready", func() bool {
		return a.do(ctx, "GET", "/readyz", nil, nil) == nil && a.do(ctx, "GET", "/api/v1/namespaces/default", nil, nil) == nil
	}); err != nil {
		a.close()
		return nil, err
	}
	return a, nil
}

func (a *apiserver) close() {
	a.cmd.Process.Kill()
	a.cmd.Wait()
	a.release()
}

func (a *apiserver) open(ctx context.Context, method, path string, body any) (io.ReadCloser, error) {
	var text bytes.Buffer
	if body != nil {
		json.NewEncoder(&text).Encode(body)
	}
	r, err := http.NewRequestWithContext(ctx, method, a.url+path, &text)
	if err != nil {
		return nil, err
	}
	r.Header.Set("Authorization", "Bearer "+a.token)
	r.Header.Set("Content-Type", "application/json")
	resp, err := a.client.Do(r)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode >= 300 {
		defer resp.Body.Close()
		said, _ := io.ReadAll(io.LimitReader(resp.Body, 500))
		return nil, fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, said)
	}
	return resp.Body, nil
}

func (a *apiserver) do(ctx context.Context, method, path string, body, answer any) error {
	in, err := a.open(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer in.Close()
	if answer == nil {
		_, err := io.Copy(io.Discard, in)
		return err
	}
	return json.NewDecoder(in).Decode(answer)
}

const configMaps = "/api/v1/namespaces/default/configmaps"

type object struct {
	Metadata struct{ Name, ResourceVersion string }
}

func (o object) version() int64 {
	v, _ := strconv.ParseInt(o.Metadata.ResourceVersion, 10, 64)
	return v
}

// create creates a ConfigMap with a new name.
func (a *apiserver) create(ctx context.Context) (o object, err error) {
	err = a.do(ctx, "POST", configMaps, map[string]any{"metadata": map[string]string{"name": fmt.Sprintf("m%x", rand.Text()[:12])},
		"data": map[string]string{"a": string(bytes.Repeat([]byte("x"), 500))}}, &o)
	return o, err
}

// A follower counts the ConfigMaps that a watch has seen added.
type follower struct {
	mu      sync.Mutex
	seen    map[string]int
	version int64 // of the last event
	err     error // why the watch has ended
}

// follow watches from that version on, until ctx ends or the server ends the watch. It does not watch again.
func (a *apiserver) follow(ctx context.Context, from int64) (*follower, error) {
	in, err := a.open(ctx, "GET", fmt.Sprint(configMaps, "?watch=true&resourceVersion=", from), nil)
	if err != nil {
		return nil, err
	}
	f := &follower{seen: map[string]int{}, version: from}
	go func() { // it ends with ctx
		defer in.Close()
		for lines := bufio.NewScanner(in); f.note(lines); {
		}
	}()
	return f, nil
}

func (f *follower) note(lines *bufio.Scanner) bool {
	var e struct {
		Type   string
		Object object
	}
	more := lines.Scan()
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case !more:
		f.err = errors.Join(errors.New("the watch has ended"), lines.Err())
	case json.Unmarshal(lines.Bytes(), &e) != nil || e.Type != "ADDED":
		f.err = fmt.Errorf("the watch says %.300s", lines.Bytes())
	default:
		f.seen[e.Object.Metadata.Name]++
		f.version = e.Object.version()
	}
	return f.err == nil
}

// reaches waits until the watch has seen that version.
func (f *follower) reaches(ctx context.Context, version int64) (err error) {
	waited := await(ctx, "the watch catches up", func() bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		err = f.err
		return err != nil || f.version >= version
	})
	return errors.Join(err, waited)
}
