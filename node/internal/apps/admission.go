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

	"github.com/quorate/quorate/embed/appwall"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node/internal/appport"
	"github.com/quorate/quorate/node/internal/env"
)

// guard says how the application's ports admit connections. No port is open to a network by omission.
func (a Config) guard() appwall.Guard {
	switch {
	case a.Plain != "":
		return appwall.GuardPlain
	case a.CAFile != "":
		return appwall.GuardOwnCA
	case a.CertFile != "":
		return appwall.GuardTLS
	case a.public():
		return appwall.GuardCluster
	}
	return appwall.GuardLoopback
}

// secure reports whether the ports speak TLS.
func (a Config) secure() bool { return a.CertFile != "" || a.guard() == appwall.GuardCluster }

// certified reports whether callers need a certificate.
func (a Config) certified() bool { return a.CAFile != "" || a.guard() == appwall.GuardCluster }

// grouped reports whether Group applies to the users of this machine at the ports.
func (a Config) grouped() bool {
	return a.Group != "" && len(a.ports()) > 0 && (!a.public() || a.Plain != "")
}

// checkAdmission refuses keys that would leave a port more open than they seem to say.
func (a Config) checkAdmission(c *env.Config) error {
	has := "Apps has " + a.Name + " with "
	network, err := netip.ParsePrefix(a.Plain)
	switch {
	case a.Plain+a.CAFile+a.CertFile+a.KeyFile != "" && len(a.ports()) == 0, a.PasswordFile != "" && a.Port == 0:
		return env.RefuseConfig(has+"settings for a port, and no port", "they do not apply to the sockets", "set a port, or remove them")
	case a.Plain != "" && (err != nil || network.Addr().Is4In6()):
		return env.RefuseConfig(fmt.Sprintf("%splain %q", has, a.Plain), "it takes the network of the callers", "write it as in 172.18.0.0/16, or 10.0.0.7/32 for one machine")
	case a.Plain != "" && a.CAFile+a.CertFile+a.KeyFile != "":
		return env.RefuseConfig(has+"plain and certificates", "a plain port does not use TLS", "remove one of the two")
	case a.Plain != "" && !a.public():
		return env.RefuseConfig(has+"plain and a port on loopback", "no other machine reaches that port", "set listen to an address of this machine, or to 0.0.0.0; or remove plain")
	case (a.CertFile == "") != (a.KeyFile == ""), a.CAFile != "" && a.CertFile == "":
		return env.RefuseConfig(has+"incomplete certificates", "the port needs a certificate and its key", "set both cert_file and key_file")
	case a.CertFile != "" && a.CAFile == "" && a.PasswordFile == "":
		return env.RefuseConfig(has+"a certificate, and no client authentication", "anyone who reaches the port would have access", "set ca_file, or password_file")
	case a.ZooKeeper != 0 && a.PasswordFile != "" && !a.certified():
		return env.RefuseConfig(has+"a port for ZooKeeper that only a password would guard", "that protocol cannot ask for the password", "set ca_file, or remove password_file")
	case a.grouped() && runtime.GOOS != "linux":
		return env.RefuseConfig(has+"a group and a port without certificates", "only Linux reports which user has opened a connection", "remove one of the two")
	case a.certified() && c.OwnTLS != nil && len(c.OwnTLS.AllowedCNs) == 0:
		return env.RefuseConfig(has+"a port for holders of certificates, and TLS allows all common names", "the certificate of an application would let its holder act as a member",
			"set AllowedCNs (tls.allowed_cns) on all nodes to the common names of the members")
	}
	return nil
}

// ownTLS returns the application's own certificates, or nil if it has none.
func (a Config) ownTLS() (*appport.TLS, error) {
	if a.CertFile == "" {
		return nil, nil
	}
	t, err := appport.LoadTLS(a.CAFile, a.CertFile, a.KeyFile)
	if err != nil {
		return nil, env.RefuseConfig("Apps has "+a.Name+" with certificates that cannot be used", err.Error(), "name files in PEM that the node's user may read, and a key without a passphrase")
	}
	return t, nil
}

// password returns the content of PasswordFile without its line's end, or "" if there is no such setting.
func (a Config) password() (string, error) {
	if a.PasswordFile == "" {
		return "", nil
	}
	text, err := os.ReadFile(a.PasswordFile)
	password := strings.TrimRight(strings.TrimPrefix(string(text), "\ufeff"), "\r\n")
	if strings.TrimSpace(password) == "" || strings.ContainsAny(password, "\n\x00") {
		return "", env.RefuseConfig("Apps has "+a.Name+" with a password that cannot be used", cmp.Or(err, errors.New(a.PasswordFile+" does not have exactly one line of text")).Error(),
			"write the password into that file, and let the node's user read it")
	}
	return password, nil
}

// tokenKeys returns the function that has the keys for tokens. A single node with the user's own certificates has
// no secret. It makes a key at each start, and clients then ask for a new token.
func (n *Apps) tokenKeys() func() [][]byte {
	own := [][]byte{[]byte(rand.Text())}
	return func() [][]byte {
		if keys := n.Identity.Secrets(); keys != nil {
			return keys.TokenKeys()
		}
		return own
	}
}

// admission says who may connect to one of the application's ports.
func (s *app) admission(port int) (cfg appport.Config, err error) {
	cfg = appport.Config{App: s.Name, Addr: s.addr(port), Log: s.n.Log}
	if s.grouped() {
		cfg.Group = &appport.Group{Name: s.Group, ID: s.sockets.GID}
	}
	switch s.guard() {
	case appwall.GuardPlain:
		cfg.From, err = netip.ParsePrefix(s.Plain)
	case appwall.GuardOwnCA, appwall.GuardTLS:
		if s.own == nil { // its ports share them
			s.own, err = s.ownTLS()
		}
		cfg.TLS = s.own
	case appwall.GuardCluster:
		cfg.TLS, err = s.portTLS()
	}
	return cfg, err
}

// guardWeb keeps web pages out. Cross-site requests are refused on every port, even from a browser that has the
// certificate. Any Host is accepted where a certificate or a token admits the caller.
func (s *app) guardWeb(next http.Handler) http.Handler {
	loopback, own := s.guard() == appwall.GuardLoopback, s.advertisedHosts()
	if machine, _ := os.Hostname(); !loopback {
		own = append(own, strings.ToLower(machine), strings.ToLower(s.n.Config().Name))
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host := hostOf(r.Host)
		_, notAddress := netip.ParseAddr(host)
		switch { // a stranger can own only a name with a dot, and so make it lead here
		case slices.Contains(own, host):
		case loopback && (notAddress == nil || host == "localhost"):
			web.Guard(nil, next).ServeHTTP(w, r)
			return
		case loopback, s.Plain != "" && s.PasswordFile == "" && notAddress != nil && strings.Contains(host, "."):
			s.open[s.Port].RecordRefusal(r.RemoteAddr, fmt.Errorf("it asked for the host %.100q, which is not in advertise", host))
			web.Answer(w, http.StatusMisdirectedRequest, problem.Problem{Code: "host", What: fmt.Sprintf("%q is not a host name of this port", r.Host),
				Why: "a web page whose host name resolves to this machine could read everything", Do: "use the port's address, or add the name to advertise of the application and restart the node"})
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

// refuses returns a problem if a port has lately refused a caller.
func (s *app) refuses() *problem.Problem {
	for _, port := range s.ports() {
		if last := s.open[port].LastRefusal(); last != "" {
			return &problem.Problem{Code: "app-refuses", What: "a port of application " + s.Name + " refuses a client", Why: last,
				Do: "if it is your client, give it the certificate or password of this port, or change advertise, plain, group or the certificates in apps; this shows until no client has been refused for a minute"}
		}
	}
	return nil
}

// kindText says for people what callers of a port need.
func kindText(k appwall.Kind) string {
	text := map[appwall.Guard]string{appwall.GuardLoopback: "is on loopback", appwall.GuardPlain: "is plain", appwall.GuardCluster: "accepts the cluster's certificates",
		appwall.GuardOwnCA: "accepts the certificates of ca_file", appwall.GuardTLS: "accepts no certificates"}[k.Guard]
	text = cmp.Or(text, "is of a newer kind")
	if k.Password {
		return text + " and has a password"
	}
	return text + " and has no password"
}

// differs returns a problem if another node's port is of another kind.
func (s *app) differs() *problem.Problem {
	for _, p := range s.namespace.Unlike() {
		return &problem.Problem{Code: "app-ports-differ", What: "the ports of application " + s.Name + " differ",
			Why: "the port here " + kindText(appwall.Kind{Guard: s.guard(), Password: s.PasswordFile != ""}) + "; the port at " + p.Name + " " + kindText(p.Kind) + "; a caller may use the weakest",
			Do:  "set ca_file, cert_file, password_file and plain of that application alike on all nodes, and restart them"}
	}
	return nil
}
