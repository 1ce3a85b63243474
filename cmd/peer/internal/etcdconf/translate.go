package etcdconf

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/cmd/peer/internal/yamltext"
	"github.com/quorate/quorate/internal/bounds"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/text"
)

// usedSettings are the settings that Translate reads.
var usedSettings = []string{"name", "data-dir", "wal-dir", "initial-cluster", "initial-advertise-peer-urls", "listen-client-urls", "cert-file", "key-file",
	"trusted-ca-file", "ca-file", "client-cert-auth", "quota-backend-bytes", "heartbeat-interval",
	"election-timeout", "advertise-client-urls", "max-request-bytes", "max-txn-ops",
	"listen-metrics-urls"}

// unenforced are etcd's access restrictions that an application's port does not enforce.
var unenforced = map[string]string{
	"client-crl-file":              "revoked certificates are admitted again; make a new CA if there are any",
	"client-cert-allowed-hostname": "every certificate of the CA is admitted, whatever its name",
	"client-cert-allowed-cn":       "every certificate of the CA is admitted, whatever its name",
	"cipher-suites":                "the port takes Go's default ciphers",
	"tls-min-version":              "the port takes TLS 1.2 and 1.3",
}

// otherPorts are the settings by which etcd serves a part of its clients on ports of their own.
var otherPorts = []string{"listen-client-http-urls"}

// ignoredSettings says why settings are not needed, by name prefix. The first match counts.
var ignoredSettings = []struct{ prefixes, why string }{
	{"peer- listen-peer-urls", "the nodes use ports 4780 to 4782, with TLS from the cluster's secret"},
	{"initial-cluster- force-new-cluster strict-reconfig-check", "the nodes form the cluster and change its members themselves"},
	{"discovery", `list the hosts in "join", or write dns:NAME there`},
	{"auto-compaction- snapshot-c max-snapshots max-wals backend- compaction-", "the node compacts and defragments automatically"},
	{"enable-v2 proxy v2-", "the v2 API is not served"},
	{"auth- bcrypt-cost", "there are no users or roles; password_file sets one password"},
	{"metrics enable-grpc-gateway", "the application's port serves gRPC, JSON and /metrics"},
	{"auto-tls", "without cert_file the port has the cluster's certificates"},
	{"log debug enable-log", "the node logs to standard error; see log_level and log_format"},
	{"", "there is no such setting"},
}

const (
	etcdQuota    = 2 << 30
	minQuota     = 512 << 20
	maxQuota     = 8 << 30
	basePort     = 4780
	portsPerNode = 10
)

// A translation is a peer.yaml that is being written. It keeps its first error.
type translation struct {
	*Settings
	lines, warnings []string
	err             error
}

// Translate returns the peer.yaml for a node that serves the etcd's data as the application app. Its comments name
// each setting that has no meaning there. warnings say what needs a decision; they are in the comments too.
func (s *Settings) Translate(app string) (text string, warnings []string, err error) {
	t := &translation{Settings: s}
	for _, note := range s.notes {
		t.warn("%s", strings.ReplaceAll(note, unsetMark, ""))
	}
	t.writeCluster()
	t.writeTiming()
	t.writeMetrics()
	database := t.writeDatabase()
	t.add("apps:")
	t.add("  %s:", yamltext.Scalar(app))
	t.writePort(app)
	t.add("    quota: %dMiB", database/4*3>>20)
	t.writeLimits()
	t.add("    moving: true  # no client is served until the cluster has the import")

	command := "peer app import " + app + " " + problem.ShellQuote(s.path(t.value("data-dir")))
	if wal := t.value("wal-dir"); wal != "" {
		command += " --wal-dir " + problem.ShellQuote(s.path(wal))
	}
	if s.uncertain {
		t.add("\n# It is not certain where etcd's data is on this host, so there is no command for the import.")
	} else {
		t.add("\n# Stop etcd on all hosts, the leader last. Then, on that last host only:\n#   %s", oneLine(command))
	}
	t.writeUnused()
	if len(t.warnings) > 0 {
		t.add("\n# Decide before the move:")
	}
	for _, w := range t.warnings {
		t.add("#   %s", w)
	}
	return strings.Join(t.lines, "\n") + "\n", t.warnings, t.err
}

func (t *translation) add(format string, args ...any) {
	t.lines = append(t.lines, fmt.Sprintf(format, args...))
}

func (t *translation) warn(format string, args ...any) {
	t.warnings = append(t.warnings, oneLine(fmt.Sprintf(format, args...)))
}

func (t *translation) value(name string) string {
	s := t.get(name)
	if err := s.checkExpanded(); err != nil {
		t.err = cmp.Or(t.err, err)
		return ""
	}
	return s.Value
}

func (t *translation) reject(name, why string) {
	s := t.get(name)
	t.err = cmp.Or(t.err, configError(fmt.Sprintf("%s: %s is %s", s.Where, name, quoteTruncated(s.Value)), why, "correct it, in a copy of the file if need be"))
}

// intValue returns an integer setting, or 0 if it is not set.
func (t *translation) intValue(name string) int64 {
	n, err := strconv.ParseInt(cmp.Or(t.value(name), "0"), 0, 64)
	if err != nil {
		t.reject(name, "etcd takes a whole number there")
	}
	return n
}

// An endpoint is one of etcd's URLs, with the name of its member if it has one.
type endpoint struct {
	name, host string
	port       int
	tls        bool
}

func (e endpoint) String() string {
	scheme := "http://"
	if e.tls {
		scheme = "https://"
	}
	return scheme + net.JoinHostPort(e.host, strconv.Itoa(e.port))
}

func (e endpoint) isLoopback() bool {
	ip, _ := netip.ParseAddr(e.host)
	return e.host == "localhost" || ip.IsLoopback()
}

func (t *translation) endpoints(setting string) (all []endpoint) {
	for _, item := range strings.FieldsFunc(t.value(setting), func(r rune) bool { return strings.ContainsRune(", \t\n", r) }) {
		name, text, named := strings.Cut(item, "=")
		if !named {
			name, text = "", item
		}
		u, err := url.Parse(text)
		if err == nil && strings.HasPrefix(u.Scheme, "unix") {
			t.warn("%s has %s: clients of that socket need the application's own, apps/NAME/etcd.sock beside the node's socket", setting, text)
			continue
		}
		port := 0
		if err == nil {
			port, _ = strconv.Atoi(u.Port())
		}
		if port < 1 || port > 65535 || (u.Scheme != "http" && u.Scheme != "https") {
			t.reject(setting, quoteTruncated(text)+" is not of the form https://HOST:PORT")
			return nil
		}
		all = append(all, endpoint{name, cmp.Or(u.Hostname(), "0.0.0.0"), port, u.Scheme == "https"})
	}
	return all
}

// writeCluster writes the list of nodes. Members that share a host get ports of their own.
func (t *translation) writeCluster() {
	var members []endpoint
	for _, e := range t.endpoints("initial-cluster") {
		if !slices.ContainsFunc(members, func(m endpoint) bool { return m.name == e.name }) {
			members = append(members, e)
		}
	}
	own := t.ownMember(members)
	if name := t.nodeName(members, own); name != "" && name != "default" {
		t.add("name: %s", yamltext.Scalar(name))
	}
	switch {
	case t.liveMembers:
	case len(members) < 2:
		t.warn(`initial-cluster names no other member, so this is a single node; if etcdctl member list shows more, add "cluster", "join" and "start_alone"`)
	default:
		t.warn(`"join" has the members of etcd's first start, from initial-cluster: compare it with etcdctl member list`)
	}
	if len(members) < 2 {
		return
	}
	hosts := map[string]bool{}
	for _, m := range members {
		hosts[m.host] = true
	}
	var join []string
	for i, m := range members {
		if m.host == "localhost" {
			m.host = "127.0.0.1"
		}
		join = append(join, yamltext.Scalar(m.host))
		if len(hosts) < len(members) {
			join[i] = yamltext.Scalar(net.JoinHostPort(m.host, strconv.Itoa(basePort+i*portsPerNode)))
		}
	}
	t.add("cluster: etcd")
	t.add("join: [%s]", strings.Join(join, ", "))
	t.add("start_alone: true")
	if len(hosts) < len(members) {
		t.add("base_port: %d", basePort+max(own, 0)*portsPerNode)
		t.warn("several members share a host: give each node a data_dir and a socket of its own")
	} else if !members[0].isLoopback() {
		t.warn("the nodes do not use etcd's peer port: open TCP 4780 to 4782 and UDP 4780 between the hosts")
	}
	for _, e := range t.endpoints("initial-advertise-peer-urls") {
		if ip, err := netip.ParseAddr(e.host); err == nil && !ip.IsUnspecified() && !e.isLoopback() && !hosts[e.host] {
			t.add("advertise: %s", yamltext.Scalar(e.host))
			break
		}
	}
}

// ownMember returns the index of this etcd among the members, or -1.
func (t *translation) ownMember(members []endpoint) int {
	name := cmp.Or(t.value("name"), "default")
	return slices.IndexFunc(members, func(m endpoint) bool { return m.name == name })
}

// nodeName returns etcd's name, unless the node would not find itself in join by it. A node counts for a host name
// in join only if it has that name, whereas etcd's members may have DNS names of their own.
func (t *translation) nodeName(members []endpoint, own int) string {
	name := t.value("name")
	var list bootstrap.JoinList
	for _, m := range members {
		if m.dnsName().Host != "" {
			list.Names = append(list.Names, m.dnsName())
		}
	}
	if len(members) < 2 || len(list.Names) == 0 {
		return name
	}
	if own < 0 {
		t.warn(`it is not known which member this host is: set "name" to its entry in "join", unless that is its host name or an address`)
		return name
	}
	entry := members[own].dnsName()
	if entry.Host == "" || list.Is(basePort, name) == entry.String() {
		return name
	}
	t.warn(`"name" is %s, and not etcd's name for this member: a node must have the name that stands for it in "join"`, entry.Host)
	return entry.Host
}

// dnsName returns the host as an entry of a join list. The result is empty unless the host is a name in DNS.
func (e endpoint) dnsName() bootstrap.Name {
	if _, err := netip.ParseAddr(e.host); err == nil || e.isLoopback() {
		return bootstrap.Name{}
	}
	return bootstrap.Name{Host: strings.TrimSuffix(strings.ToLower(e.host), "."), Port: basePort}
}

func (t *translation) writeTiming() {
	tick, election := cmp.Or(t.intValue("heartbeat-interval"), 100), cmp.Or(t.intValue("election-timeout"), 1000)
	if tick < 1 || election > 50_000 || tick > election/5 {
		culprit := "heartbeat-interval"
		if t.get("election-timeout").Value != "" {
			culprit = "election-timeout"
		}
		t.reject(culprit, "an election takes at least five heartbeats, and at most 50000 ms")
	}
	if tick != 100 || election != 1000 {
		t.add("timing: {tick: %v, election: %v}", time.Duration(tick)*time.Millisecond, time.Duration(election)*time.Millisecond)
	}
	if ttl := (election*3/2 + 999) / 1000; ttl > 10 {
		t.add("ttl: %ds", ttl)
	}
}

// writeMetrics writes metrics_listen. That port has no TLS, so it never replaces an https URL.
func (t *translation) writeMetrics() {
	all := t.endpoints("listen-metrics-urls")
	var chosen endpoint
	for _, e := range all {
		if !e.tls && e.dnsName().Host == "" && (chosen.port == 0 || chosen.isLoopback()) {
			chosen = e
		}
	}
	if chosen.port != 0 {
		t.add("metrics_listen: %s  # probes of /health must use /livez or /readyz", yamltext.Scalar(net.JoinHostPort(chosen.host, strconv.Itoa(chosen.port))))
	}
	for _, e := range all {
		if e != chosen {
			t.warn("%s of listen-metrics-urls is not opened: metrics_listen takes one IP address, and has no TLS", e)
		}
	}
}

func (t *translation) writeDatabase() int64 {
	size := cmp.Or(t.intValue("quota-backend-bytes"), etcdQuota)
	if size < 0 || size > maxQuota {
		size = maxQuota
		t.warn("quota-backend-bytes allows more than 8 GiB, which is the maximum here")
	}
	size = (max(size, minQuota) + 1<<20 - 1) >> 20 << 20
	if size%(1<<30) == 0 {
		t.add("database: %dGiB", size>>30)
	} else {
		t.add("database: %dMiB", size>>20)
	}
	return size
}

// writeLimits writes the request limits that etcd had raised.
func (t *translation) writeLimits() {
	size, ops := t.intValue("max-request-bytes"), t.intValue("max-txn-ops")
	if size > bounds.MaxRequestBytes {
		t.warn("max-request-bytes allows more than 10 MiB, which is the maximum here")
	}
	if size > bounds.DefaultRequestBytes { // a request here has the application's prefix too
		t.add("    max_request: %dKiB", min(min(size, bounds.MaxRequestBytes)>>10+2, bounds.MaxRequestBytes>>10))
	}
	if ops > bounds.MaxTxnOps {
		t.warn("max-txn-ops allows more than %d operations, which is the maximum here", bounds.MaxTxnOps)
	}
	if ops > bounds.DefaultTxnOps {
		t.add("    max_txn_ops: %d", min(ops, bounds.MaxTxnOps))
	}
}

// writeAdvertise writes the client addresses that etcd advertised for main, which is one of the listeners.
func (t *translation) writeAdvertise(main endpoint, listeners []endpoint) {
	var all []string
	for _, e := range t.endpoints("advertise-client-urls") {
		ip, _ := netip.ParseAddr(e.host)
		ofAnother := e.port != main.port && slices.ContainsFunc(listeners, func(l endpoint) bool { return l.port == e.port })
		if e.tls == main.tls && !ofAnother && !ip.IsUnspecified() {
			all = append(all, yamltext.Scalar(net.JoinHostPort(e.host, strconv.Itoa(e.port))))
		} else if !slices.Contains(listeners, e) && !ip.IsUnspecified() {
			t.warn("advertise-client-urls has %s, which is not of the application's port: those clients must use %s", e, main)
		}
	}
	if len(all) > 0 {
		t.add("    advertise: [%s]", strings.Join(all, ", "))
	}
}

// writePort writes the keys of the application's port. It never opens a port without TLS to the network: etcd's
// settings do not say which network that should be.
func (t *translation) writePort(app string) {
	all := t.endpoints("listen-client-urls")
	if len(all) == 0 {
		all = []endpoint{{host: "localhost", port: 2379}}
	}
	// Prefer an endpoint on the network to one on loopback, and then one with TLS to one without.
	rank := func(e endpoint) int {
		points := 0
		if !e.isLoopback() {
			points += 2
		}
		if e.tls {
			points++
		}
		return points
	}
	main := slices.MaxFunc(all, func(a, b endpoint) int { return rank(a) - rank(b) })
	listen := main.host
	for _, e := range all {
		switch {
		case e.port != main.port || e.tls != main.tls:
			t.warn("listen-client-urls has %s too: an application has one port, so those clients must use %s", e, main)
		case e.host != main.host && !main.isLoopback():
			listen = "0.0.0.0"
		}
	}
	t.add("    port: %d", main.port)
	if ip, err := netip.ParseAddr(listen); err != nil && listen != "localhost" {
		t.reject("listen-client-urls", "etcd listens only on IP addresses and on localhost")
	} else if listen != main.host && !slices.ContainsFunc(all, func(e endpoint) bool { return e.host == listen }) {
		t.add("    listen: 0.0.0.0  # etcd had several addresses; this is all of the host's")
	} else if listen != "localhost" && ip != netip.AddrFrom4([4]byte{127, 0, 0, 1}) {
		t.add("    listen: %s", yamltext.Scalar(listen))
	}
	t.writeAdvertise(main, all)
	cert := t.value("cert-file")
	key := t.value("key-file")
	ca := cmp.Or(t.value("trusted-ca-file"), t.value("ca-file"))
	password := "    # password_file: /etc/peer/" + app + ".password  # if etcd has users"
	switch {
	case main.tls && cert != "" && key != "":
		t.writePath("cert_file", cert)
		t.writePath("key_file", key)
		t.writePath("ca_file", ca)
		if ca == "" {
			password = "    password_file: /etc/peer/" + app + ".password"
			t.warn("etcd had no CA for its clients' certificates, so the port needs a password: write it into /etc/peer/%s.password, or set ca_file", app)
		} else if demanded, _ := strconv.ParseBool(t.get("client-cert-auth").Value); !demanded {
			t.warn("client-cert-auth is off, and ca_file demands a certificate of each client: if some have none, set password_file in its place")
		}
	case main.tls:
		t.warn("etcd had no cert-file with a key-file: the port has the cluster's certificates, and clients need those of peer app cert NAME DIR")
	case !main.isLoopback():
		t.add("    # plain: 10.0.0.0/24  # the network of the clients")
		t.warn(`etcd served the network without TLS: set "plain" to the network of its clients, or they will need certificates`)
	}
	t.add("%s", password)
}

func (t *translation) writePath(key, path string) {
	if path == "" {
		return
	}
	path = t.path(path)
	if !filepath.IsAbs(path) {
		t.warn("%s is %s, which was relative to etcd's working directory: make it absolute", key, path)
	}
	if key == "key_file" {
		t.add("    %s: %s  # the node's user must be able to read it", key, yamltext.Scalar(path))
		return
	}
	t.add("    %s: %s", key, yamltext.Scalar(path))
}

// writeUnused names the settings that were not used.
func (t *translation) writeUnused() {
	first := true
	for _, s := range t.all {
		if slices.Contains(usedSettings, s.Name) || s.Value == "" {
			continue
		}
		if why := unenforced[s.Name]; why != "" {
			t.warn("%s is not enforced here: %s", s.Name, why)
			continue
		}
		if slices.Contains(otherPorts, s.Name) {
			t.warn("the ports of %s are not opened: their clients and probes must use the application's port", s.Name)
			continue
		}
		if first {
			first = false
			t.add("\n# These settings of etcd have no meaning here:")
		}
		for _, m := range ignoredSettings {
			if slices.ContainsFunc(strings.Split(m.prefixes, " "), func(p string) bool { return strings.HasPrefix(s.Name, p) }) {
				t.add("#   %s: %s", oneLine(s.Name), m.why)
				break
			}
		}
	}
}

// oneLine keeps text from ending the comment that it is in.
func oneLine(s string) string { return text.ReplaceUnprintable(s, '?') }

func quoteTruncated(text string) string { return fmt.Sprintf("%.200q", text) }
