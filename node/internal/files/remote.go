package files

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/files/store"
	"github.com/quorate/quorate/recipes"
)

// A Remote is a Replicator in another process. It implements filekeys.Node.
type Remote struct {
	Transport http.RoundTripper
	Host      string
}

// Put implements filekeys.Node. It sends the files, since the node may not be allowed to read them.
func (r Remote) Put(ctx context.Context, name, dir string, t filekeys.Terms) (filekeys.Version, error) {
	src, err := store.Walk(ctx, dir)
	if err != nil {
		return filekeys.Version{}, err
	}
	return r.putSource(ctx, name, src, t, "")
}

func (r Remote) putSource(ctx context.Context, name string, src *store.Source, t filekeys.Terms, by string) (filekeys.Version, error) {
	in, out := io.Pipe()
	packed := make(chan error, 1)
	go func() {
		err := src.Pack(out)
		out.CloseWithError(err)
		packed <- err
	}()
	v, err := r.sendChange(ctx, http.MethodPut, name, t, by, in)
	in.Close()
	if perr := <-packed; err != nil && perr != nil {
		if !errors.Is(perr, io.ErrClosedPipe) {
			return v, perr
		}
		if errors.Is(err, recipes.ErrUnknownOutcome) { // the node did not receive all files, so nothing has changed
			return v, problem.RefuseCause(errConnClosed, ctx.Err(), "files-late", "the files "+name+" were not changed",
				"the connection to the node was closed while they were being sent",
				"try again; peer status shows the node's state")
		}
	}
	return v, err
}

var errConnClosed = errors.New("the connection was closed")

// Back implements filekeys.Node.
func (r Remote) Back(ctx context.Context, name string, t filekeys.Terms) (filekeys.Version, error) {
	return r.sendChange(ctx, http.MethodPost, name+"/back", t, "", nil)
}

func (r Remote) sendChange(ctx context.Context, method, path string, t filekeys.Terms, by string, body io.ReadCloser) (v filekeys.Version, err error) {
	q := url.Values{"copies": {strconv.Itoa(t.Copies)}}
	if by != "" {
		q.Set("by", by)
	}
	if t.Guard != nil {
		guard, err := protojson.Marshal(t.Guard.GetCompare())
		if err != nil {
			return v, err
		}
		q.Set("guard", string(guard))
	}
	err = r.do(ctx, method, path+"?"+q.Encode(), body, "", func(in io.Reader) error { return json.NewDecoder(in).Decode(&v) })
	if _, ok := errors.AsType[*problem.Error](err); err == nil || ok {
		return v, err
	}
	name, _, _ := strings.Cut(path, "/")
	return v, problem.RefuseCause(recipes.ErrUnknownOutcome, errors.Join(err, ctx.Err()), "unknown-outcome",
		"it is unknown whether the files "+name+" have a new version",
		"the node has not responded: "+err.Error(), "check with peer files show "+name+"; the same directory may be put again")
}

// Current implements filekeys.Node.
func (r Remote) Current(ctx context.Context, name string) (v filekeys.Version, err error) {
	err = r.do(ctx, http.MethodGet, name+"/current", nil, "", func(in io.Reader) error { return json.NewDecoder(in).Decode(&v) })
	return v, err
}

// Watch implements filekeys.Node. The watch continues after a restart of the node.
func (r Remote) Watch(ctx context.Context, name string, notify func(filekeys.Version)) error {
	for try := 1; ; try++ {
		err := r.do(ctx, http.MethodGet, name+"/current", nil, "text/event-stream", func(in io.Reader) error {
			lines := bufio.NewScanner(in)
			for lines.Scan() {
				var v filekeys.Version
				if data, ok := strings.CutPrefix(lines.Text(), "data: "); ok && json.Unmarshal([]byte(data), &v) == nil {
					notify(v)
					try = 1
				}
			}
			return lines.Err()
		})
		if errors.Is(err, filekeys.ErrNoRoom) {
			return err
		}
		if !wait.Backoff(ctx, try) {
			return context.Cause(ctx)
		}
	}
}

// Hold implements filekeys.Node.
func (r Remote) Hold(dir string) (func(), error) { return store.Hold(dir) }

// do sends a request, and passes the body of a successful response to read. If the request certainly had no effect,
// the error is a *problem.Error.
func (r Remote) do(ctx context.Context, method, path string, body io.ReadCloser, accept string, read func(io.Reader) error) error {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+r.Host+"/v1/files/"+path, body)
	if err != nil {
		return err
	}
	if accept != "" {
		req.Header.Set("Accept", accept)
	}
	resp, err := r.Transport.RoundTrip(req)
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return problem.RefuseCause(errConnClosed, err, "socket", "the node does not respond", err.Error(), "wait for it with peer wait-ready, and try again")
	} else if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK {
		return read(resp.Body)
	}
	var p problem.Problem
	if json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(&p) != nil || p.Code == "" {
		return fmt.Errorf("it responds %s", resp.Status)
	}
	for _, rep := range errorCodes {
		if slices.Contains(rep.codes, p.Code) {
			return &problem.Error{Problem: p, Err: rep.err}
		}
	}
	return &problem.Error{Problem: p}
}
