//go:build unix

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/node"
)

// formAndStop makes the scenario a cluster that has run and stopped.
func formAndStop(s *scenario) {
	s.Helper()
	s.formCluster()
	s.stop()
}

// set returns a step that sets a configuration key of the last node.
func set(key, value string) func(*scenario) {
	return func(s *scenario) { s.nodes[len(s.nodes)-1].conf[key] = value }
}

// inSequence combines steps into one.
func inSequence(steps ...func(*scenario)) func(*scenario) {
	return func(s *scenario) {
		for _, do := range steps {
			do(s)
		}
	}
}

// addToJoin adds to the join list of the only node, beside its own address.
func addToJoin(other string) func(*scenario) {
	return func(s *scenario) { s.nodes[0].conf["join"] = list(s.nodes[0].addr(), other) }
}

// resetJoin undoes addToJoin.
func resetJoin(s *scenario) { s.nodes[0].conf["join"] = list(s.nodes[0].addr()) }

// portInUseRow occupies the port at the given offset from the base port until the row is fixed.
func portInUseRow(name, network string, offset int, what, like string) badRow {
	var free func()
	return badRow{name: name, like: like, exit: 78, what: "the " + what + " port {port} is in use",
		why: "address already in use", do: `ss -lntup … {port} … "base_port" or "ports"`,
		setup: inSequence(formAndStop, func(s *scenario) {
			s.vars["port"] = fmt.Sprint(s.nodes[0].port + offset)
			free = s.occupy(network, s.nodes[0].port+offset)
		}),
		fix: func(*scenario) { free() }}
}

// wantProblemOnFirst requires that the first node also reports a problem, which names the last node.
func wantProblemOnFirst(code, what string) func(*scenario) {
	return func(s *scenario) {
		p := s.nodes[0].awaitProblem(code, func(p node.Problem) bool { return len(s.missingParts(p.What, what)) == 0 })
		s.wantMatch("what of the first box", p.What, what)
	}
}

func badRows() []badRow {
	rows := []badRow{
		{name: "another secret", nodes: 2, exit: 4, setup: func(s *scenario) { s.nodes[1].write("secret", node.NewSecret(), 0o600) },
			code: "seed-other-secret", what: "{a} has a different cluster secret or cluster name", why: "not from our secret", do: "compare the secret files",
			also: wantProblemOnFirst("seed-other-secret", "{b} has a different cluster secret"), fix: sameSecret},
		{name: "mistyped secret", exit: 78, setup: func(s *scenario) {
			text := []byte(node.NewSecret())
			text[20] = 'a' + (text[20]-'a'+1)%26
			s.nodes[0].write("secret", string(text), 0o600)
		}, what: "the secret is mistyped … {a.secret_file}", why: "checksum", do: "copy the whole line again"},
		{name: "typed password", exit: 78, setup: func(s *scenario) { s.nodes[0].write("secret", "correct horse battery staple", 0o600) },
			what: "not made by `peer secret new` … {a.secret_file}", why: "guess a typed password offline", do: "run `peer secret new`"},
		{name: "secret open to others", exit: 78, setup: inSequence(formAndStop, func(s *scenario) { s.ok(os.Chmod(s.nodes[0].conf["secret_file"], 0o640)) }),
			what: "{a.secret_file} is accessible to other users", why: "0640", do: "chmod 0600 {a.secret_file}",
			fix: func(s *scenario) { s.ok(os.Chmod(s.nodes[0].conf["secret_file"], 0o600)) }},
		{name: "another cluster name", like: "another secret", nodes: 2, exit: 4, setup: set("cluster", "acne"),
			code: "seed-other-secret", what: "{a} has a different cluster secret or cluster name",
			why: "not from our secret", do: `and "cluster" in the configuration of both nodes`,
			also: wantProblemOnFirst("seed-other-secret", "{b} has a different"), fix: set("cluster", "acme")},
		{name: "voters differ", nodes: 2, exit: 4, setup: set("voters", "3"),
			code: "voters-differ", what: "size differs: 3 here, 2 at a (127.0.0.1)", why: "the same on all nodes", do: `the same "voters" on all nodes`,
			also: wantProblemOnFirst("voters-differ", "size differs: 2 here, 3 at b"), fix: set("voters", "2")},
		{name: "even voters", nodes: 2, exit: 0, setup: func(*scenario) {},
			code: "voters-even", what: "2 machines tolerate no more failures than 1", why: "an even number of voters",
			do: `start another machine with the same file, then set "voters" to 3`},
		{name: "too many voters", exit: 78, setup: set("voters", "8"), what: "voters is 8",
			why: "1 to 7 … voters is set in … peer.yaml:", do: "set voters to 3, or 5"},
		{name: "join lists differ", nodes: 2, exit: 4, setup: func(s *scenario) {
			a, b := s.nodes[0], s.nodes[1]
			s.vars["c"] = loopAddr(freePorts(s.T))
			a.conf["voters"], b.conf["voters"] = "2", "2"
			b.conf["join"] = list(a.addr(), b.addr(), s.vars["c"])
		}, code: "join-differs", what: "join lists differ: [ … {c} … ] here, [ … ] at a (127.0.0.1)",
			why: "if the lists differ", do: "set the same join list on all nodes",
			also: wantProblemOnFirst("join-differs", "at b (127.0.0.1)"), fix: func(s *scenario) { s.nodes[1].conf["join"] = s.nodes[0].conf["join"] }},
		{name: "join address unreachable", exit: 4, setup: func(s *scenario) {
			s.vars["other"] = loopAddr(freePorts(s.T))
			addToJoin(s.vars["other"])(s)
		}, code: "seed-silent", what: "{other} unreachable", why: "connection refused", do: "start it, or open its gossip", fix: resetJoin},
		{name: "join by URL", exit: 78, setup: addToJoin("https://gw-b.example:4780"),
			what: `join address "https://gw-b.example:4780" cannot be used`,
			why:  "it is a URL … join is set in", do: "write an IP address or a host name"},
		{name: "stranger at a join address", exit: 4, setup: func(s *scenario) {
			s.vars["other"] = s.foreignServer(nil)
			addToJoin(s.vars["other"])(s)
		}, code: "seed-stranger", what: "the service at {other} is not a node", why: "does not speak TLS", do: "ss -ltnp", fix: resetJoin},
		{name: "foreign TLS server at a join address", like: "another secret", exit: 4, setup: func(s *scenario) {
			s.vars["other"] = s.foreignServer(s.foreignTLS())
			addToJoin(s.vars["other"])(s)
		}, code: "seed-other-secret", what: "{other} has a different cluster secret or cluster name",
			why: "not peer.acme", do: "compare the secret files", fix: resetJoin},
		{name: "virtual address", nodes: 2, exit: 4, setup: func(s *scenario) {
			a, b := s.nodes[0], s.nodes[1]
			s.vars["vip"] = s.forwardingAddr(a)
			a.conf["join"], b.conf["join"] = list(s.vars["vip"], b.addr()), list(s.vars["vip"], b.addr())
		}, code: "seed-not-own", what: "a (127.0.0.1) responds at {vip} but advertises {a}",
			why: "a virtual address", do: "the nodes' own addresses in the join list",
			fix: func(s *scenario) {
				for _, b := range s.nodes {
					b.conf["join"] = list(s.nodes[0].addr(), s.nodes[1].addr())
				}
			}},
		{name: "loopback beside another address", exit: 78, setup: addToJoin("10.77.0.1:4780"),
			what: "loopback address {a} together with 10.77.0.1:4780", why: "a different machine on each node", do: "ip -brief address"},
		{name: "loopback advertised to others", exit: 78, setup: inSequence(set("join", list("10.77.0.1", "10.77.0.2")), set("advertise", "127.0.0.1")),
			what: "advertise address 127.0.0.1 cannot be used",
			why:  "the join list has 10.77.0.1: … cannot reach this one's loopback", do: `set "advertise" to the address`},
		{name: "link-local join address", exit: 78, setup: set("join", list("fe80::1%eth0", "fe80::2%eth0")), what: `"fe80::1%eth0" cannot be used`,
			why: "one link only", do: "static, DHCP or unique local"},
		{name: "one join address twice", exit: 78, setup: func(s *scenario) { addToJoin(s.nodes[0].addr())(s) },
			what: "names {a} twice", why: "a different machine", do: "remove one of the two"},
		{name: "this machine twice", exit: 78, setup: func(s *scenario) { addToJoin(fmt.Sprintf("[::1]:%d", s.nodes[0].port))(s) },
			what: "{a} and [::1]: … are both this machine", why: "a different machine", do: "remove one of the two"},
		{name: "unknown key", exit: 78, setup: set("clutser", "acme"),
			what: "peer.yaml: … unknown key \"clutser\"", why: "did you mean cluster", do: "config check"},
		{name: "value of the wrong type", exit: 78, setup: set("voters", "three"),
			what: "peer.yaml: … voters is \"three\"", why: "an integer", do: "voters: 3"},
		{name: "unknown variable", exit: 78, setup: func(s *scenario) { s.nodes[0].env = []string{"PEER_CLUTSER=acme"} },
			what: "unknown variable PEER_CLUTSER", why: "did you mean PEER_CLUSTER", do: "unset PEER_CLUTSER"},
		{name: "unknown flag", exit: 2, setup: func(s *scenario) {
			s.nodes[0].wrapCommand = func(c *exec.Cmd) *exec.Cmd { return s.nodes[0].command(append(c.Args[1:], "--clutser=acme")...) }
		}, what: "unknown flag --clutser … did you mean --cluster … usage: peer run … help: peer run -h"},
		{name: "no configuration", exit: 78, setup: func(s *scenario) {
			s.nodes[0].wrapCommand = func(*exec.Cmd) *exec.Cmd { return s.nodes[0].command("run") }
		}, what: "there is no configuration", why: "/etc/peer/peer.yaml", do: "cluster: acme … peer secret new"},
		portInUseRow("gossip port in use", "tcp", 0, "gossip", ""),
		portInUseRow("gossip UDP port in use", "udp", 0, "gossip", "gossip port in use"),
		portInUseRow("cluster RPC port in use", "tcp", 1, "cluster RPC", "gossip port in use"),
		portInUseRow("raft port in use", "tcp", 2, "raft", "gossip port in use"),
	}
	// The slowest rows start first, so that they overlap with the others.
	return slices.Concat(dataRows(), certificateRows(), rows, clockRows())
}

func sameSecret(s *scenario) {
	text, err := os.ReadFile(s.nodes[0].conf["secret_file"])
	s.ok(err)
	s.nodes[1].write("secret", string(text), 0o600)
}

func certificateRows() []badRow {
	return []badRow{
		{name: "foreign certificate of one's own", exit: 78,
			setup: func(s *scenario) { s.nodes[0].certify(s.authority("ours"), s.authority("theirs"), farExpiry()) },
			what:  "{cert} is not signed by the CA", why: "issued by \"CN=theirs\"", do: "use a certificate of that CA"},
		{name: "open key of one's own", exit: 78, setup: func(s *scenario) {
			a := s.authority("ours")
			s.nodes[0].certify(a, a, farExpiry())
			s.ok(os.Chmod(s.vars["key"], 0o644))
		}, what: "{key} is accessible to other users", why: "0644", do: "chmod 0600 {key}"},
		{name: "other authority than the others", nodes: 2, exit: 4, setup: func(s *scenario) {
			for _, b := range s.nodes {
				a := s.authority("ca-" + b.name)
				b.certify(a, a, farExpiry())
			}
		}, code: "seed-other-secret", what: "{a} has a different cluster secret", why: "certificate", do: "ca_file", fix: oneAuthority},
		{name: "expired certificate of one's own", nodes: 2, exit: 4, setup: func(s *scenario) {
			a := s.authority("ours")
			for _, b := range s.nodes {
				b.certify(a, a, time.Now().Add(-time.Hour))
			}
		}, code: "cert-expired", what: "{cert} expired on", why: "the clock of this machine shows", do: "replace the file",
			also: wantProblemOnFirst("seed-dates", "between this node and {b}"), fix: oneAuthority},
	}
}

func oneAuthority(s *scenario) {
	a := s.authority("ours")
	for _, b := range s.nodes {
		b.certify(a, a, farExpiry())
	}
}

// noSpace runs the command with its data directory on a full disk, and fails if the state file changes. Where mounting
// is forbidden even in a private namespace, it sets the file size limit to 0 instead.
func noSpace(s *scenario) {
	b := s.nodes[0]
	s.vars["cause"], s.vars["room"] = "no space left on device", "df -h"
	script := `set -e; cp -a "$0" "$0.was"; mount -t tmpfs -o size=4k,mode=0700 none "$0"; cp -a "$0.was/state.json" "$0/"; set +e
"$@"; code=$?; cmp -s "$0/state.json" "$0.was/state.json" || exit 99; exit $code`
	shell := []string{"unshare", "-rm", "sh", "-c", script, b.data()}
	if exec.Command("unshare", "-rm", "mount", "-t", "tmpfs", "none", b.dir).Run() != nil {
		s.vars["cause"], s.vars["room"] = "file too large", "ulimit -f"
		shell = []string{"sh", "-c", `ulimit -f 0; exec "$@"`, "sh"}
	}
	b.wrapCommand = func(c *exec.Cmd) *exec.Cmd {
		sh := exec.Command(shell[0], append(shell[1:], c.Args...)...)
		sh.Env = c.Env
		return sh
	}
}

// corruptState writes half of the state file, and removes its copy.
func corruptState(s *scenario) {
	b := s.nodes[0]
	path := filepath.Join(b.data(), "state.json")
	text, err := os.ReadFile(path)
	s.ok(err)
	s.ok(os.Rename(path, path+".was"))
	s.ok(os.WriteFile(path, []byte(strings.TrimSpace(string(text[:len(text)/2]))), 0o600))
	s.ok(os.Remove(filepath.Join(b.data(), "state.copy")))
	b.corrupt = true
}
