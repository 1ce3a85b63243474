package zookeeper

import (
	"context"
	"fmt"
	"net"
	"strings"
	"time"
)

// version is the ZooKeeper version that this port reports. Clients choose their features by it.
const version = "3.9.0-quorate"

const (
	commandTimeout = 2 * time.Second
	notServing     = "This ZooKeeper instance is not currently serving requests\n" // health checks look for these words
)

// fourLetterCommand serves the "four letter words" that health checks and tools send.
func (s *server) fourLetterCommand(word string, local net.Addr) (resp string) {
	switch word {
	case "ruok":
		return "imok"
	case "envi":
		return "Environment:\nzookeeper.version=" + version + "\n"
	case "conf":
		_, port, _ := net.SplitHostPort(local.String())
		return fmt.Sprintf("clientPort=%s\nminSessionTimeout=%d\nmaxSessionTimeout=%d\n",
			port, minSessionTimeout.Milliseconds(), s.MaxSession.Milliseconds())
	case "isro", "srvr", "stat", "mntr":
	default:
		return "This server knows only ruok, isro, srvr, stat, mntr, envi and conf.\n"
	}
	if !s.hasQuorum() {
		return notServing
	}
	if word == "isro" {
		return "rw"
	}
	s.awaitRollCall()
	s.withLock(func() {
		if word == "mntr" {
			resp = s.mntrText()
		} else {
			resp = s.statText(word == "stat")
		}
	})
	return resp
}

func (s *server) hasQuorum() bool {
	noQuorum := false
	s.withLock(func() { noQuorum = s.noQuorum })
	if noQuorum {
		return false
	}
	ctx, cancel := context.WithTimeout(s.ctx, commandTimeout)
	defer cancel()
	_, _, err := s.linearizableRead(ctx)
	return err == nil
}

// outstanding returns how many requests wait.
func (s *server) outstanding() (n int) {
	for _, c := range s.conns {
		n += len(c.waitQueue.waiting)
	}
	return n
}

// statText answers srvr and stat. Tools parse that text, so it has all of ZooKeeper's lines, and no other.
func (s *server) statText(withClients bool) string {
	var b strings.Builder
	fmt.Fprintf(&b, "Zookeeper version: %s, built on 01/01/1970 00:00 UTC\n", version)
	if withClients {
		b.WriteString("Clients:\n")
		for _, c := range s.conns {
			fmt.Fprintf(&b, " /%s[1](queued=%d,recved=%d,sent=%d)\n", c.sock.RemoteAddr(), len(c.waitQueue.waiting), c.received, c.sent)
		}
		b.WriteString("\n")
	}
	znodes, _ := s.tree.Count()
	mode, _ := s.mode(time.Now())
	fmt.Fprintf(&b, "Latency min/avg/max: %d/%d/%d\nReceived: %d\nSent: %d\nConnections: %d\nOutstanding: %d\nZxid: 0x%x\nMode: %s\nNode count: %d\n",
		s.latency.min, s.latency.mean(), s.latency.max, s.received, s.sent, len(s.conns), s.outstanding(), s.tree.Zxid(), mode, znodes)
	return b.String()
}

// mntrText answers mntr. Some tools drop the whole response if one name does not begin with zk_.
func (s *server) mntrText() string {
	znodes, sessions := s.tree.Count()
	ephemerals := 0
	for session := range s.tree.Sessions() {
		ephemerals += len(session.Ephemerals())
	}
	type line struct {
		name  string
		value any
	}
	mode, followers := s.mode(time.Now())
	lines := []line{
		{"zk_version", version},
		{"zk_server_state", mode},
		{"zk_avg_latency", s.latency.mean()},
		{"zk_max_latency", s.latency.max},
		{"zk_min_latency", s.latency.min},
		{"zk_packets_received", s.received},
		{"zk_packets_sent", s.sent},
		{"zk_num_alive_connections", len(s.conns)},
		{"zk_outstanding_requests", s.outstanding()},
		{"zk_znode_count", znodes},
		{"zk_watch_count", s.watches.count},
		{"zk_ephemerals_count", ephemerals},
		{"zk_global_sessions", sessions},
		{"zk_approximate_data_size", s.tree.Size()},
		{"zk_quorate_data_size_limit", s.treeLimit()},
		{"zk_quorate_log_bytes", s.log.unsaved()},
		{"zk_quorate_checkpoint_bytes", s.log.base.bytes},
		{"zk_quorate_tree_sum", s.tree.Checksum()},
	}
	if mode == "leader" {
		lines = append(lines, line{"zk_followers", followers}, line{"zk_learners", followers}, line{"zk_synced_followers", followers})
	}
	var b strings.Builder
	for _, line := range lines {
		fmt.Fprintf(&b, "%s\t%v\n", line.name, line.value)
	}
	return b.String()
}

// latency sums up the milliseconds from the arrival of requests to their responses.
type latency struct{ min, max, sum, count int64 }

func (l *latency) add(took time.Duration) {
	ms := took.Milliseconds()
	if l.count == 0 || ms < l.min {
		l.min = ms
	}
	l.max = max(l.max, ms)
	l.sum += ms
	l.count++
}

// mean is a whole number, since older tools read no other.
func (l *latency) mean() int64 { return l.sum / max(l.count, 1) }
