package apps

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strings"

	"github.com/quorate/quorate/embed/tenant"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/problem/field"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node/internal/appport"
	"github.com/quorate/quorate/node/internal/env"
)

// guard returns the access control of the application's ports. No port is open to a network by default.
func (cfg Config) guard() tenant.Guard {
	switch {
	case cfg.Plain != "":
		return tenant.GuardPlain
	case cfg.CAFile != "":
		return tenant.GuardOwnCA
	case cfg.CertFile != "":
		return tenant.GuardTLS
	case cfg.isPublic():
		return tenant.GuardCluster
	}
	return tenant.GuardLoopback
}

// usesTLS reports whether the ports speak TLS.
func (cfg Config) usesTLS() bool { return cfg.CertFile != "" || cfg.guard() == tenant.GuardCluster }

// requiresClientCert reports whether callers need a certificate.
func (cfg Config) requiresClientCert() bool {
	return cfg.CAFile != "" || cfg.guard() == tenant.GuardCluster
}

// checksGroup reports whether Group applies to the users of this machine at the ports.
func (cfg Config) checksGroup() bool {
	return cfg.Group != "" && len(cfg.ports()) > 0 && (!cfg.isPublic() || cfg.Plain != "")
}

// checkAdmission rejects settings that would leave a port more open than they suggest.
func (cfg Config) checkAdmission(c *env.Config) error {
	prefix := field.Apps + " has " + cfg.Name + " with "
	network, err := netip.ParsePrefix(cfg.Plain)
	switch {
	case cfg.Plain+cfg.CAFile+cfg.CertFile+cfg.KeyFile != "" && len(cfg.ports()) == 0, cfg.PasswordFile != "" && cfg.Port == 0:
		return env.RefuseConfig(prefix+"settings for a port, and no port", "they do not apply to the sockets", "set a port, or remove them")
	case cfg.Plain != "" && (err != nil || network.Addr().Is4In6()):
		return env.RefuseConfig(fmt.Sprintf("%splain %q", prefix, cfg.Plain), "it takes the network of the callers",
			"write it as in 172.18.0.0/16, or 10.0.0.7/32 for one machine")
	case cfg.Plain != "" && cfg.CAFile+cfg.CertFile+cfg.KeyFile != "":
		return env.RefuseConfig(prefix+"plain and certificates", "a plain port does not use TLS", "remove one of the two")
	case cfg.Plain != "" && !cfg.isPublic():
		return env.RefuseConfig(prefix+"plain and a port on loopback", "no other machine reaches that port",
			`set "listen" to an address of this machine, or to 0.0.0.0; or remove "plain"`)
	case (cfg.CertFile == "") != (cfg.KeyFile == ""), cfg.CAFile != "" && cfg.CertFile == "":
		return env.RefuseConfig(prefix+"incomplete certificates", "the port needs a certificate and its key", "set both cert_file and key_file")
	case cfg.CertFile != "" && cfg.CAFile == "" && cfg.PasswordFile == "":
		return env.RefuseConfig(prefix+"a certificate, and no client authentication",
			"anyone who reaches the port would have access", "set ca_file, or password_file")
	case cfg.ZooKeeper != 0 && cfg.PasswordFile != "" && !cfg.requiresClientCert():
		return env.RefuseConfig(prefix+"a port for ZooKeeper that only a password would guard",
			"that protocol cannot ask for the password", "set ca_file, or remove password_file")
	case cfg.checksGroup() && runtime.GOOS != "linux":
		return env.RefuseConfig(prefix+"a group and a port without certificates",
			"only Linux reports which user has opened a connection", "remove one of the two")
	case cfg.requiresClientCert() && c.OwnTLS != nil && len(c.OwnTLS.AllowedCNs) == 0:
		return env.RefuseConfig(prefix+"a port for holders of certificates, and "+field.TLS+" allows all common names",
			"the certificate of an application would let its holder act as a member",
			"set AllowedCNs (tls.allowed_cns) on all nodes to the common names of the members")
	}
	return nil
}

// loadTLS returns the application's own certificates, or nil if it has none.
func (cfg Config) loadTLS() (*appport.TLS, error) {
	if cfg.CertFile == "" {
		return nil, nil
	}
	t, err := appport.LoadTLS(cfg.CAFile, cfg.CertFile, cfg.KeyFile)
	if err != nil {
		return nil, env.RefuseConfig(field.Apps+" has "+cfg.Name+" with certificates that cannot be used", err.Error(),
			"name files in PEM that the node's user may read, and a key without a passphrase")
	}
	return t, nil
}

// readPassword returns the content of PasswordFile without the line ending, or "" if it is not set.
func (cfg Config) readPassword() (string, error) {
	if cfg.PasswordFile == "" {
		return "", nil
	}
	text, err := pki.ReadFile(cfg.PasswordFile)
	password := strings.TrimRight(strings.TrimPrefix(string(text), "\ufeff"), "\r\n")
	if strings.TrimSpace(password) == "" || strings.ContainsAny(password, "\n\x00") {
		return "", env.RefuseConfig(field.Apps+" has "+cfg.Name+" with a password that cannot be used",
			cmp.Or(err, errors.New(cfg.PasswordFile+" does not have exactly one line of text")).Error(),
			"write the password into that file, and let the node's user read it")
	}
	return password, nil
}

// tokenKeys returns the source of the token signing keys. A single node with user-supplied certificates has no secret.
// It generates a key at each start, and clients then request a new token.
func (m *Manager) tokenKeys() func() [][]byte {
	own := [][]byte{[]byte(rand.Text())}
	return func() [][]byte {
		if keys := m.Identity.Secrets(); keys != nil {
			return keys.TokenKeys()
		}
		return own
	}
}

// portConfig returns the address and access control of one of the application's ports.
func (a *app) portConfig(port int) (cfg appport.Config, err error) {
	cfg = appport.Config{App: a.Name, Addr: a.addr(port), Log: a.mgr.Log}
	if a.checksGroup() {
		cfg.Group = &appport.Group{Name: a.Group, ID: a.sockets.GID}
	}
	switch a.guard() {
	case tenant.GuardPlain:
		cfg.From, err = netip.ParsePrefix(a.Plain)
	case tenant.GuardOwnCA, tenant.GuardTLS:
		if a.userTLS == nil { // its ports share them
			a.userTLS, err = a.loadTLS()
		}
		cfg.TLS = a.userTLS
	case tenant.GuardCluster:
		cfg.TLS, err = a.portTLS()
	}
	return cfg, err
}

// guardBrowsers keeps web pages out. Cross-site requests are refused on every port, even from a browser that has the
// certificate. Any Host is accepted where a certificate or a token admits the caller.
func (a *app) guardBrowsers(next http.Handler) http.Handler {
	loopback, own := a.guard() == tenant.GuardLoopback, a.advertisedHosts()
	if machine, _ := os.Hostname(); !loopback {
		own = append(own, strings.ToLower(machine), strings.ToLower(a.mgr.Config().Name))
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host := hostOf(r.Host)
		_, notAddress := netip.ParseAddr(host)
		mayBeRebound := a.Plain != "" && a.PasswordFile == "" && notAddress != nil && strings.Contains(host, ".")
		switch { // DNS rebinding needs a name with a dot
		case slices.Contains(own, host):
		case loopback && (notAddress == nil || host == "localhost"):
			web.Guard(nil, next).ServeHTTP(w, r)
			return
		case loopback, mayBeRebound:
			a.portByNumber[a.Port].RecordRefusal(r.RemoteAddr, fmt.Errorf(`it asked for the host %.100q, which is not in "advertise"`, host))
			web.WriteJSON(w, http.StatusMisdirectedRequest, problem.Problem{
				Code: "host",
				What: fmt.Sprintf("%q is not a host name of this port", r.Host),
				Why:  "a web page whose host name resolves to this machine could read everything",
				Do:   `use the port's address, or add the name to the application's "advertise" list, and restart the node`,
			})
			return
		}
		web.Guard([]string{r.Host}, next).ServeHTTP(w, r)
	})
}

// hostOf returns the name or address in a Host header.
func hostOf(header string) string {
	host, _, err := net.SplitHostPort(header)
	if err != nil {
		host = strings.Trim(header, "[]")
	}
	return strings.ToLower(host)
}

// refusalProblem returns a problem if a port has recently refused a caller.
func (a *app) refusalProblem() *problem.Problem {
	for _, port := range a.ports() {
		if last := a.portByNumber[port].LastRefusal(); last != "" {
			return &problem.Problem{
				Code: "app-refuses",
				What: "a port of application " + a.Name + " refuses a client",
				Why:  last,
				Do: `if it is your client, give it the certificate or password of this port, or change "advertise", "plain", ` +
					`"group" or the certificates in "apps"; this shows until no client has been refused for a minute`,
			}
		}
	}
	return nil
}

// kindText describes the credentials that a port requires.
func kindText(k tenant.Kind) string {
	text := map[tenant.Guard]string{
		tenant.GuardLoopback: "is on loopback",
		tenant.GuardPlain:    "is plain",
		tenant.GuardCluster:  "accepts the cluster's certificates",
		tenant.GuardOwnCA:    "accepts the certificates of ca_file",
		tenant.GuardTLS:      "accepts no certificates",
	}[k.Guard]
	text = cmp.Or(text, "is of a newer kind")
	if k.Password {
		return text + " and has a password"
	}
	return text + " and has no password"
}

// portMismatchProblem returns a problem if another node's port is of another kind.
func (a *app) portMismatchProblem() *problem.Problem {
	for _, p := range a.namespace.Unlike() {
		return &problem.Problem{
			Code: "app-ports-differ",
			What: "the ports of application " + a.Name + " differ",
			Why: "the port here " + kindText(tenant.Kind{Guard: a.guard(), Password: a.PasswordFile != ""}) + "; " +
				"the port at " + p.Name + " " + kindText(p.Kind) + "; a caller may use the weakest",
			Do: `set "ca_file", "cert_file", "password_file" and "plain" of that application alike on all nodes, and restart them`,
		}
	}
	return nil
}
