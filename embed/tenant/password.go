package tenant

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/internal/web"
)

const (
	wrongPasswordDelay = 100 * time.Millisecond // delays all login attempts from that address
	maxPendingLogins   = 256                    // per address; further attempts get "too many requests"

	callerKey = "quorate-caller" // metadata by which the JSON gateway names its caller's address
)

// token returns the token that a client gets for the password. All nodes accept it, and nothing is stored. Without the
// key, a token does not help to guess the password.
func (ns *Namespace) token(key []byte, password string) string {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(ns.cfg.Name + "\x00" + password))
	return hex.EncodeToString(h.Sum(nil))
}

// checkToken returns etcd's error for a token that is missing or wrong. Its clients then ask for a new one.
func (ns *Namespace) checkToken(token string) error {
	if token == "" {
		return rpctypes.ErrGRPCUserEmpty
	}
	for _, key := range ns.cfg.TokenKeys() {
		if hmac.Equal([]byte(strings.TrimPrefix(token, "Bearer ")), []byte(ns.token(key, ns.cfg.Password))) {
			return nil
		}
	}
	return rpctypes.ErrGRPCInvalidAuthToken
}

// callerNetwork returns the network by which a call came: unix for a socket, and that of the pipe for this process.
func callerNetwork(ctx context.Context) string {
	if p, ok := peer.FromContext(ctx); ok && p.LocalAddr != nil {
		return p.LocalAddr.Network()
	}
	return ""
}

// authorize refuses a gRPC call on the port that lacks the token. A call through the pipe has passed AdmitHTTP, or is
// the node's own.
func (ns *Namespace) authorize(ctx context.Context, method string) error {
	switch {
	case ns.cfg.Password == "", callerNetwork(ctx) == "unix", callerNetwork(ctx) == ns.pipe.Addr().Network():
		return nil
	case method == pb.Auth_Authenticate_FullMethodName,
		method == pb.Cluster_MemberList_FullMethodName, // Patroni lists the members first
		strings.HasPrefix(method, "/grpc.health."):
		return nil
	}
	md, _ := metadata.FromIncomingContext(ctx)
	var token string
	if tokens := slices.Concat(md[rpctypes.TokenFieldNameGRPC], md[rpctypes.TokenFieldNameSwagger]); len(tokens) > 0 {
		token = tokens[0]
	}
	err := ns.checkToken(token)
	if err == rpctypes.ErrGRPCUserEmpty { // a token that has become invalid is no mistake: its client gets a new one
		ns.cfg.Refused(ns.callerAddr(ctx), errNoPassword)
	}
	return err
}

var (
	errNoPassword    = errors.New("it gave no password")
	errWrongPassword = errors.New("it gave a wrong password")
)

// AdmitHTTP refuses a request on the port that lacks the token. Probes need none, as with etcd.
func (ns *Namespace) AdmitHTTP(next http.Handler) http.Handler {
	if ns.cfg.Password == "" {
		return next
	}
	open := []string{"/version", "/health", "/livez", "/readyz", "/metrics",
		"/v3/auth/authenticate", "/v3/cluster/member/list", "/v3beta/auth/authenticate", "/v3beta/cluster/member/list"}
	return http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		err := ns.checkToken(r.Header.Get("Authorization"))
		if err == nil || slices.Contains(open, r.URL.EscapedPath()) {
			next.ServeHTTP(out, r)
			return
		}
		if err == rpctypes.ErrGRPCUserEmpty {
			ns.cfg.Refused(r.RemoteAddr, errNoPassword)
		}
		switch s := status.Convert(err); {
		case !strings.HasPrefix(r.URL.Path, "/v3"):
			web.WriteJSON(out, http.StatusUnauthorized, problem.Problem{
				Code: "app-token",
				What: "the request has no valid token",
				Why:  "this port of application " + ns.cfg.Name + " requires a password",
				Do:   `post {"name":"any","password":"…"} to /v3/auth/authenticate, and send its token in the header Authorization`,
			})
		case err == rpctypes.ErrGRPCUserEmpty: // with the statuses of etcd's gateway
			web.WriteJSONLine(out, http.StatusBadRequest, map[string]any{"code": int(s.Code()), "message": s.Message(), "error": s.Message()})
		default:
			web.WriteJSONLine(out, http.StatusUnauthorized, map[string]any{"code": int(s.Code()), "message": s.Message(), "error": s.Message()})
		}
	})
}

// authService knows one password at most, and no users or roles.
type authService struct {
	pb.UnimplementedAuthServer
	*Namespace
}

func (s authService) requiresPassword(ctx context.Context) bool {
	return s.cfg.Password != "" && callerNetwork(ctx) != "unix"
}

func (s authService) AuthStatus(ctx context.Context, _ *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	header, err := s.header(ctx)
	return &pb.AuthStatusResponse{Header: header, Enabled: s.requiresPassword(ctx)}, err
}

// Authenticate accepts any user name. Where no password is required it accepts any password too, since only Go's client
// continues without a token. Such a token grants nothing.
func (s authService) Authenticate(ctx context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	token := "no-password-is-checked"
	if s.requiresPassword(ctx) {
		token = s.token(s.cfg.TokenKeys()[0], r.Password)
		err := s.logins.attempt(ctx, s.ctx, s.callerPrefix(ctx), s.checkToken(token) == nil)
		if err == rpctypes.ErrGRPCAuthFailed {
			s.cfg.Refused(s.callerAddr(ctx), errWrongPassword)
		}
		if err != nil {
			return nil, err
		}
	}
	header, err := s.header(ctx)
	return &pb.AuthenticateResponse{Header: header, Token: token}, err
}

// callerAddr returns the caller's address, with its port.
func (ns *Namespace) callerAddr(ctx context.Context) (from string) {
	if p, ok := peer.FromContext(ctx); ok {
		from = p.Addr.String()
	}
	if forwarded := metadata.ValueFromIncomingContext(ctx, callerKey); len(forwarded) > 0 && callerNetwork(ctx) == ns.pipe.Addr().Network() {
		from = forwarded[len(forwarded)-1] // the gateway adds its value after any that the caller has sent
	}
	return from
}

// callerPrefix returns the addresses that count as the caller's own. One machine can use all of loopback, or all of
// an IPv6 network.
func (ns *Namespace) callerPrefix(ctx context.Context) netip.Prefix {
	at, _ := netip.ParseAddrPort(ns.callerAddr(ctx))
	addr := at.Addr().Unmap()
	if addr.IsLoopback() {
		return netip.Prefix{}
	}
	network, _ := addr.Prefix(min(addr.BitLen(), 64))
	return network
}

// loginThrottle queues login attempts per address. Correct passwords wait too. Otherwise an attacker would take any
// delay for "wrong", and need not wait for the response.
type loginThrottle struct {
	mu     sync.Mutex
	queues map[netip.Prefix]*loginQueue
}

type loginQueue struct {
	mutex   chan struct{}
	waiting int
}

// attempt returns nil for a correct password once it has the mutex of its address. A wrong password holds the mutex for
// wrongPasswordDelay, even if its caller disconnects; only serverCtx shortens that.
func (t *loginThrottle) attempt(ctx, serverCtx context.Context, from netip.Prefix, correct bool) error {
	t.mu.Lock()
	q := t.queues[from]
	if q == nil {
		q = &loginQueue{mutex: make(chan struct{}, 1)}
		t.queues[from] = q
	}
	q.waiting++
	full := q.waiting > maxPendingLogins
	t.mu.Unlock()
	defer func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		q.waiting--
		if q.waiting == 0 {
			delete(t.queues, from)
		}
	}()
	if full {
		return rpctypes.ErrGRPCRequestTooManyRequests
	}
	select {
	case q.mutex <- struct{}{}:
		defer func() { <-q.mutex }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if correct {
		return nil
	}
	wait.Sleep(serverCtx, wrongPasswordDelay)
	return rpctypes.ErrGRPCAuthFailed
}
