package web

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/quorate/quorate/internal/problem"
)

// Guard rejects requests that come from a foreign web page. Browsers send requests to every address that their machine
// reaches, for every page that asks.
//
// The host is checked first: if a page's name resolves to this server (DNS rebinding), the browser treats it as the
// same origin. hosts are allowed beside the server's own address and localhost.
func Guard(hosts []string, next http.Handler) http.Handler {
	allowed := make([]string, len(hosts))
	for i, h := range hosts {
		if u, err := url.Parse(h); err == nil && u.Host != "" {
			h = u.Host // somebody gave a URL
		}
		allowed[i] = strings.ToLower(h)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		site, origin := r.Header.Get("Sec-Fetch-Site"), r.Header.Get("Origin")
		switch {
		case !isOwnHost(r) && !isAllowedHost(r.Host, allowed):
			WriteJSON(w, http.StatusMisdirectedRequest, problem.Problem{
				Code: "host",
				What: fmt.Sprintf("%q is not a host name of this program", r.Host),
				Why:  "a web page whose host name resolves to this machine could read everything",
				Do: "use the address of the server, or localhost, with its port; " +
					"other names are allowed by HandlerOptions.Hosts, or by peer election stand NAME --host HOST",
			})
		case site != "" && site != "same-origin" && site != "none", origin != "" && !sameHost(origin, r.Host):
			WriteJSON(w, http.StatusForbidden, problem.Problem{Code: "cross-site", What: "cross-origin request rejected",
				Why: "it could read everything", Do: "open the address itself, or ask from a page of the same host and port; a proxy must keep the header Host, with its port"})
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// ReadOnly passes on only the requests that change nothing.
func ReadOnly(next http.Handler) http.Handler {
	return RefuseWrites("this handler is read-only", "use GET", next)
}

// RefuseWrites is like ReadOnly, with that cause and advice.
func RefuseWrites(why, do string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !slices.Contains([]string{http.MethodGet, http.MethodHead, http.MethodOptions}, r.Method) {
			w.Header().Set("Allow", "GET, HEAD")
			WriteJSON(w, http.StatusMethodNotAllowed,
				problem.Problem{Code: "read-only", What: "method " + r.Method + " is not allowed", Why: why, Do: do})
			return
		}
		next.ServeHTTP(w, r)
	})
}

// isOwnHost reports whether the request's host is the local address or localhost, with the local port. DNS rebinding
// can forge neither.
func isOwnHost(r *http.Request) bool {
	local, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	if !ok {
		return false // not TCP, so only the allowed hosts apply
	}
	host, port, err := net.SplitHostPort(r.Host)
	if err != nil {
		host, port = strings.Trim(r.Host, "[]"), "80"
		if r.TLS != nil {
			port = "443"
		}
	}
	if port != fmt.Sprint(local.Port) {
		return false
	}
	addr, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || (err == nil && addr.Unmap() == local.AddrPort().Addr().Unmap().WithZone(""))
}

// isAllowedHost matches host with and without its port.
func isAllowedHost(host string, allowed []string) bool {
	host = strings.ToLower(host)
	bare, _, err := net.SplitHostPort(host)
	return slices.Contains(allowed, host) || (err == nil && slices.Contains(allowed, bare))
}

func sameHost(origin, host string) bool {
	u, err := url.Parse(origin)
	return err == nil && u.Host != "" && strings.EqualFold(u.Host, host)
}
