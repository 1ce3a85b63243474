//go:build linux

package main

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/node"
)

var byName = []string{"PEER_JOIN=n1,n2,n3"}

// site returns machines of one cluster, with these host names and new addresses.
func (l *lab) site(env []string, hosts ...string) []*machine {
	ms := l.blank(hosts...)
	for _, m := range ms {
		m.env = slices.Concat([]string{"PEER_CLUSTER=acme", "PEER_SECRET_FILE=" + filepath.Join(l.dir, "secret")}, env)
		m.move()
	}
	return ms
}

// publish writes the machines into DNS, each by its host name and the suffix.
func publish(suffix string, ms ...*machine) {
	for _, m := range ms {
		m.lab.dns.set(m.host+suffix, m.addr)
	}
}

// settled waits as the readiness probe of Kubernetes does.
func settled(ms ...*machine) {
	for _, m := range ms {
		m.says("", "wait-ready", "--quorum", "--timeout", "8s")
	}
}

// vote waits until exactly these machines vote, each at its present address.
func vote(ms ...*machine) {
	ms[0].status("the voters", func(s node.Status) bool {
		voters := slices.DeleteFunc(s.Members, func(x node.MemberStatus) bool { return x.Role != "voter" })
		return len(voters) == len(ms) && !slices.ContainsFunc(ms, func(m *machine) bool {
			return !slices.ContainsFunc(voters, func(x node.MemberStatus) bool { return strings.Contains(x.PeerURL, "/"+m.addr.String()+":") })
		})
	})
}

// shows waits for a problem, and prints it.
func (m *machine) shows(code string) {
	m.status(code, func(s node.Status) bool {
		at := slices.IndexFunc(s.Problems, func(p node.Problem) bool { return p.Code == code })
		if at >= 0 {
			fmt.Printf("   %s: %s\n", m.host, s.Problems[at])
		}
		return at >= 0
	})
}

// byAddress gives the machines a join list of their addresses.
func byAddress(ms []*machine) {
	var join []string
	for _, m := range ms {
		join = append(join, m.addr.String())
	}
	for _, m := range ms {
		m.env = append(m.env, "PEER_JOIN="+strings.Join(join, ","))
	}
}

// figures times a write from the start of three processes, with names and with addresses in turns.
func figures(l *lab) {
	rows := []struct {
		name  string
		limit float64 // ms
	}{{"first write of three nodes", 1500}, {"a write after all three came back with other addresses", 1000}, {"a write after a power cut, while DNS swallows questions", 2000}}
	var times [2][3][]time.Duration
	for round := range 2 * *rounds {
		named := round % 2
		ms := l.site(byName, "n1", "n2", "n3")
		measure := func(row int) {
			publish("", ms...)
			if named == 0 {
				byAddress(ms)
			}
			begin := time.Now()
			start(ms...)
			ms[0].write("v")
			times[named][row] = append(times[named][row], time.Since(begin))
			settled(ms...)
			vote(ms...)
		}
		measure(0)
		end(syscall.SIGTERM, ms...)
		for _, m := range ms {
			m.move()
		}
		measure(1)
		end(syscall.SIGKILL, ms...)
		l.dns.swallow()
		measure(2)
	}
	var table []figure.Row
	for i, r := range rows {
		p50 := func(named int) float64 { return figure.Milliseconds(figure.Quantile(times[named][i], 0.5)) }
		row, ratio := figure.AtMost(r.name, p50(1), "ms", r.limit, "p50").Beside(p50(0)), p50(1)/p50(0)
		row.Ratio = &ratio
		table = append(table, row)
	}
	fmt.Println("by names; the baseline is a list of addresses, which somebody corrects after the move")
	must(figure.Table(os.Stdout, table))
}

// hostsOnly is a site without DNS, whose /etc/hosts are as Debian writes them.
func hostsOnly(l *lab) {
	ms := l.site(byName, "n1", "n2", "n3")
	l.dns.swallow()
	for _, m := range ms {
		m.hosts = "127.0.1.1 " + m.host + "\n"
		ip(m.ns, "route del default", "addr add 192.168.77.1/24 dev e0") // a second network, and no way to choose but the names
		for _, o := range ms {
			if o != m {
				m.hosts += o.addr.String() + " " + o.host + "\n"
			}
		}
	}
	timed("first write", func() { start(ms...); ms[0].write("first") })
	settled(ms...)
	end(syscall.SIGKILL, ms...)
	for _, m := range ms {
		m.hosts = "127.0.1.1 " + m.host + "\n"
		m.move()
	}
	timed("all elsewhere, and no name leads anywhere", func() { start(ms...); ms[1].reads("first") })
	vote(ms...)
}

// mistakes prints what a person is told of names that do not lead to their machines.
func mistakes(l *lab) {
	ms := l.site(byName, "n1", "n2", "3f2a")
	publish("", ms[:2]...)
	start(ms[:2]...)
	ms[0].shows("name-unknown")
	l.dns.set("n3", netip.MustParseAddr("127.0.1.1"))
	ms[0].shows("name-loopback")
	l.dns.set("n3", ms[1].addr)
	ms[0].shows("name-elsewhere")
	l.dns.set("n3", ms[0].addr, ms[1].addr)
	ms[0].shows("name-balancer")
	l.dns.set("n3", ms[2].addr)
	start(ms[2])
	settled(ms...)
	ms[2].shows("name-unclaimed")
	end(syscall.SIGTERM, ms[2])
	ms[2].env = append(ms[2].env, "PEER_NAME=n3")
	start(ms[2])
	for _, m := range ms {
		m.status("all is well", func(s node.Status) bool { return s.Quorum && len(s.Problems) == 0 })
	}
}

// statefulSet does to processes what Kubernetes does to the pods of packaging/kubernetes.yaml.
func statefulSet(l *lab) {
	pods := l.site([]string{"PEER_JOIN=peer-0.peer,peer-1.peer,peer-2.peer"}, "peer-0", "peer-1", "peer-2", "peer-3", "peer-4")
	three := pods[:3]
	create := func(m *machine) {
		m.move()
		start(m)
		publish(".peer", m)
		settled(m)
	}
	update := func(ms []*machine, voters string, wipe bool) { // from the last pod to the first
		for _, m := range pods {
			m.env = append(m.env, "PEER_VOTERS="+voters)
		}
		for _, m := range slices.Backward(ms) {
			end(syscall.SIGTERM, m)
			if wipe {
				m.wipe()
			}
			create(m)
		}
	}
	l.dns.reset(30 * time.Second)
	timed("first write; names come 1 s late, and DNS keeps its answers for 30 s", func() {
		start(three...)
		time.Sleep(time.Second)
		publish(".peer", three...)
		pods[0].write("first")
	})
	settled(three...)
	l.dns.reset(0)
	publish(".peer", three...)
	for _, m := range three {
		end(syscall.SIGKILL, m)
		m.wipe()
		timed(m.host+" lost its volume, and votes again", func() { create(m); vote(three...) })
	}
	timed("an update without volumes", func() { update(three, "3", true) })
	timed("to five", func() {
		update(three, "5", false)
		create(pods[3])
		create(pods[4])
		vote(pods...)
	})
	timed("back to three", func() {
		update(pods, "3", false)
		vote(three...)
		end(syscall.SIGTERM, pods[3:]...)
	})
	end(syscall.SIGKILL, pods[0]) // the three have all votes, so they outlive one
	pods[1].reads("first")
}

// deployment replaces pods that have neither names nor volumes.
func deployment(l *lab) {
	pods := l.site([]string{"PEER_JOIN=dns:app", "PEER_VOTERS=3", "PEER_LEAVE_ON_CLOSE=true"}, "app-a", "app-b", "app-c", "app-d", "app-e", "app-f")
	serve := func(ms []*machine) {
		var addrs []netip.Addr
		for _, m := range ms {
			addrs = append(addrs, m.addr)
		}
		l.dns.set("app", addrs...)
	}
	serve(pods[:3])
	timed("first write", func() { start(pods[:3]...); pods[0].write("first") })
	settled(pods[:3]...)
	for i, old := range pods[:3] {
		serve(pods[i : i+4])
		start(pods[i+3])
		settled(pods[i+3])
		timed(old.host+" leaves and ends", func() { end(syscall.SIGTERM, old) })
	}
	now := pods[3:]
	serve(now)
	vote(now...)
	timed("all end at once", func() { end(syscall.SIGTERM, now...) })
	timed("all start again on their disks, and vote", func() { start(now...); vote(now...) })
	now[0].reads("first")
}

// command finds the machines by a script, which fails at first.
func command(l *lab) {
	list := filepath.Join(l.dir, "machines")
	ms := l.site([]string{"PEER_JOIN=exec:cat " + list, "PEER_VOTERS=3"}, "i-0a", "i-0b", "i-0c")
	start(ms...)
	ms[0].shows("discover")
	publish("", ms[2])
	must(os.WriteFile(list, fmt.Appendf(nil, "%s running\n%s:4780\n%s\n", ms[0].addr, ms[1].addr, ms[2].host), 0o600))
	timed("first write", func() { ms[0].write("first") })
	vote(ms...)
}

// secondNetwork moves the names to another network, while each kind of node has several addresses: three voters, a
// learner, a proxy node and a client. The first voter's own name stays where it was, and so does that voter.
func secondNetwork(l *lab) {
	ms := l.site(byName, "n1", "n2", "n3", "n4", "n5", "client")
	ms[0].hosts = ms[0].addr.String() + " n1\n"
	ms[5].env = append(ms[5].env, "PEER_CLIENT=true")
	second := func(m *machine) netip.Addr { return netip.AddrFrom4([4]byte{10, 8, m.addr.As4()[2], m.addr.As4()[3]}) }
	for _, m := range ms {
		ip(m.ns, "addr add "+second(m).String()+"/16 dev e0", "addr add 172.17.0.1/16 dev e0") // the latter as by Docker
	}
	publish("", ms[:3]...)
	start(ms[:3]...)
	vote(ms[:3]...)
	start(ms[3:]...)
	settled(ms...)
	for _, m := range ms[:3] {
		l.dns.set(m.host, second(m))
	}
	timed("all but the first have followed the names", func() {
		for _, m := range ms[1:5] {
			m.addr = second(m)
			m.status("it has moved", func(s node.Status) bool {
				return slices.ContainsFunc(s.Members, func(x node.MemberStatus) bool { return x.Self && strings.HasPrefix(x.Address, m.addr.String()+":") })
			})
		}
	})
	vote(ms[:3]...)
	ms[0].status("it shows where its name leads", func(s node.Status) bool { return s.NamedAddress == second(ms[0]).String() && len(s.Problems) == 0 })
	for _, m := range ms {
		m.write(m.host)
	}
	if log, _ := os.ReadFile(filepath.Join(ms[1].dir, "log")); !strings.Contains(string(log), "the node's name leads there") {
		fail("the log has no reason for the move")
	}
}
