package web_test

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/web"
)

// Each sentence of SECURITY.md about a mounted handler, and the requests that show it.
// The server is at 10.0.0.1:8080, and the program calls itself acme.example.
func TestMountedHandler(t *testing.T) {
	t.Parallel()
	type request struct {
		host, origin, site, method string
		want                       int
	}
	const read, write = false, true // HandlerOptions.Write or Hold; TestHandlerOptions in node has the routes of each
	rows := []struct {
		says     string
		writes   bool
		requests []request
	}{
		{"The `Host` header must name the server's own address or `localhost`, with its port, or a host that the program allows.", read, []request{
			{"10.0.0.1:8080", "", "", "GET", 200},
			{"localhost:8080", "", "", "GET", 200},
			{"LocalHost:8080", "", "none", "HEAD", 200},
			{"acme.example", "", "", "GET", 200},
			{"ACME.example:8443", "", "", "GET", 200},
			{"one-port.example:8443", "", "", "GET", 200},
		}},
		{"Any other host gets status 421, so a foreign website reads nothing by DNS rebinding.", read, []request{
			{"evil.example:8080", "", "", "GET", 421},
			{"evil.example:8080", "http://evil.example:8080", "same-origin", "GET", 421},
			{"evil.example:8080", "http://evil.example:8080", "same-origin", "POST", 421},
			{"localhost.evil.example:8080", "", "", "GET", 421},
			{"acme.example.evil.example", "", "", "GET", 421},
			{"10.0.0.2:8080", "", "", "GET", 421},
			{"10.0.0.1", "", "", "GET", 421},
			{"localhost:80", "", "", "GET", 421},
			{"one-port.example", "", "", "GET", 421},
			{"", "", "", "GET", 421},
		}},
		{"A page of another site, or of another port of the same machine, gets 403.", read, []request{
			{"localhost:8080", "https://evil.example", "cross-site", "GET", 403},
			{"localhost:8080", "", "cross-site", "GET", 403},
			{"localhost:8080", "http://localhost:3000", "same-site", "GET", 403},
			{"10.0.0.1:8080", "http://evil.example", "", "GET", 403},
			{"10.0.0.1:8080", "null", "", "GET", 403},
			{"acme.example", "https://evil.example", "cross-site", "OPTIONS", 403},
			{"acme.example", "https://evil.example", "cross-site", "POST", 403},
		}},
		{"The program's own pages, and an address that a user opens, are served.", read, []request{
			{"acme.example", "https://acme.example", "same-origin", "GET", 200},
			{"localhost:8080", "", "same-origin", "GET", 200},
			{"localhost:8080", "", "none", "GET", 200},
		}},
		{"Nothing can be changed, unless the program sets `Write`, `Hold` or `Operate` in `HandlerOptions`: " +
			"other methods than GET, HEAD and OPTIONS get 405.", read, []request{
			{"localhost:8080", "", "", "POST", 405},
			{"localhost:8080", "", "none", "DELETE", 405},
			{"acme.example", "https://acme.example", "same-origin", "PUT", 405},
		}},
		{"With `Write`, the program's own pages and its other clients may change settings, enqueue items and begin runs. " +
			"Pages of other sites still get 403.", write, []request{
			{"acme.example", "https://acme.example", "same-origin", "PUT", 200},
			{"localhost:8080", "", "", "POST", 200},
			{"acme.example", "https://evil.example", "cross-site", "POST", 403},
			{"acme.example", "https://evil.example", "", "DELETE", 403},
			{"localhost:8080", "http://localhost:3000", "same-site", "PUT", 403},
			{"evil.example:8080", "http://evil.example:8080", "same-origin", "PUT", 421},
		}},
		{"With `Hold`, they may hold locks, lead, take items and runs, and list instances of any service. " +
			"Only the caller gets the ID of its hold, which has 128 random bits. Pages of other sites still get 403.", write, []request{
			{"acme.example", "https://acme.example", "same-origin", "POST", 200},
			{"localhost:8080", "", "", "PATCH", 200},
			{"acme.example", "https://evil.example", "cross-site", "POST", 403},
			{"acme.example", "null", "", "DELETE", 403},
		}},
		// see TestHandlerOperates in node
		{"With `Operate`, they may take locks and items from their holders, read earlier values of settings, and remove data.", write, nil},
		{"The values of secret settings are served only with `Secrets` or `Operate`.", read, nil},       // see handler_secret_test.go in node
		{"The keys of rows, and the errors of reconcilers, are served only with `Operate`.", read, nil}, // see TestRowKeysAndSecretsAreHidden in node
		{"Topics are served only with `Topics`. Then `Write` lets callers publish, and `Hold` lets them be subscribers.", write,
			nil}, // see TestHandlerTopics in node
	}
	page, err := os.ReadFile("../../SECURITY.md")
	if err != nil {
		t.Fatal(err)
	}
	_, list, _ := strings.Cut(string(page), "## A mounted handler\n")
	list, _, _ = strings.Cut(list, "\n## ")
	if n := strings.Count(list, "\n- "); n != len(rows) {
		t.Errorf("SECURITY.md has %d sentences about it, and the table %d", n, len(rows))
	}
	list = strings.ReplaceAll(list, "\n  ", " ") + "\n" // lines are wrapped
	served := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	hosts := []string{"acme.example", "https://one-port.example:8443/"}
	for _, row := range rows {
		if !strings.Contains(list, "\n- "+row.says+"\n") {
			t.Errorf("SECURITY.md does not say: %s", row.says)
		}
		h := web.Guard(hosts, web.ReadOnly(served))
		if row.writes {
			h = web.Guard(hosts, served)
		}
		for _, r := range row.requests {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, arriving(r.method, r.host, r.origin, r.site, &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 8080}))
			if w.Code != r.want {
				t.Errorf("%s\n%+v: %d", row.says, r, w.Code)
			}
			if w.Header().Get("Access-Control-Allow-Origin") != "" {
				t.Errorf("%+v: other sites may read the answer", r)
			}
		}
	}
}

func arriving(method, host, origin, site string, at net.Addr) *http.Request {
	r := httptest.NewRequest(method, "/v1/status", nil)
	r.Host = host
	for k, v := range map[string]string{"Origin": origin, "Sec-Fetch-Site": site} {
		if v != "" {
			r.Header.Set(k, v)
		}
	}
	return r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, at))
}

// The port that a URL leaves out is the scheme's, IPv6 has brackets, and a server that
// is not on TCP has no address of its own.
func TestOwnAddress(t *testing.T) {
	t.Parallel()
	h := web.Guard(nil, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	for _, c := range []struct {
		host string
		at   net.Addr
		tls  bool
		want int
	}{
		{"10.0.0.1", &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 80}, false, 200},
		{"10.0.0.1", &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 80}, true, 421},
		{"localhost", &net.TCPAddr{IP: net.IPv6loopback, Port: 443}, true, 200},
		{"[::1]:8080", &net.TCPAddr{IP: net.IPv6loopback, Port: 8080}, false, 200},
		{"[::1]", &net.TCPAddr{IP: net.IPv6loopback, Port: 80}, false, 200},
		{"localhost", &net.UnixAddr{Name: "/run/acme.sock", Net: "unix"}, false, 421},
	} {
		r := arriving(http.MethodGet, c.host, "", "", c.at)
		if c.tls {
			r.TLS = &tls.ConnectionState{}
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code != c.want {
			t.Errorf("%s at %s (TLS %t): %d, want %d", c.host, c.at, c.tls, w.Code, c.want)
		}
	}
}
