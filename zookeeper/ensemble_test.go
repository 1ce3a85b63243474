package zookeeper

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/zookeeper/internal/wire"
)

const (
	years = 20 * 365 * 24 * time.Hour
	ttl   = 5 * time.Minute
)

func createTTL(path string) testRequest {
	return testRequest{wire.CreateTTL, create(path, "", 5).body.Int64(ttl.Milliseconds())}
}

// skewed starts a port with the given clock skew.
func (s *testCluster) skewed(name string, by time.Duration) *testPort {
	s.skew = by
	defer func() { s.skew = 0 }()
	return s.port(name)
}

// clockError creates a TTL znode through the port and returns the error of its ctime.
func (p *testPort) clockError(path string) time.Duration {
	c := p.connect()
	defer c.do(closeSession)
	created := c.do(createTTL(path))
	created.Text()
	return time.Until(time.UnixMilli(created.Stat().Ctime)).Round(time.Second)
}

func TestAWrongClockIsOutvoted(t *testing.T) {
	for _, by := range []time.Duration{-years, years} {
		withCluster(t, 1, func(s *testCluster) {
			ports := []*testPort{s.skewed("a", by)} // it is first, and leads
			s.Elapse(time.Second)
			ports = append(ports, s.port("b"), s.port("c"))
			s.Elapse(time.Second)
			for i, p := range ports {
				if wrong := p.clockError(fmt.Sprint("/n", i)); wrong != 0 {
					s.Errorf("a znode through %s is wrong by %v", p.Name(), wrong)
				}
			}
			s.Elapse(ttl - time.Second)
			if got := ports[0].mntrValue("zk_znode_count"); got != "7" {
				s.Errorf("%s znodes are left before the TTL", got)
			}
			s.Elapse(reapInterval + 2*time.Second)
			if got := ports[0].mntrValue("zk_znode_count"); got != "4" {
				s.Errorf("%s znodes are left after the TTL", got)
			}
		})
	}
}

func TestNeitherClockOfAPairEndsATTLEarly(t *testing.T) {
	for _, by := range []time.Duration{-years, years} {
		withCluster(t, 1, func(s *testCluster) {
			b := s.port("b")
			b.clockError("/before")
			a := s.skewed("a", by)
			s.Elapse(time.Second)
			if x, y := a.clockError("/a"), b.clockError("/b"); x != y {
				s.Errorf("the times are wrong by %v and by %v", x, y)
			}
			s.Elapse(ttl - 2*time.Second)
			if got := a.mntrValue("zk_znode_count"); got != "7" {
				s.Errorf("%s znodes are left before the TTL", got)
			}
		})
	}
}

func TestRollCallPrecedesWrites(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a, b := s.port("a"), s.port("b")
		s.Elapse(time.Second)
		time.AfterFunc(10*time.Second, a.holdWatch()) // after a power cut, the others may be slower than the board
		time.AfterFunc(10*time.Second, b.holdWatch())
		if wrong := s.skewed("board", -years).clockError("/first"); wrong != 0 {
			s.Errorf("the first znode is wrong by %v", wrong)
		}
	})
}

func TestAClockThatIsSetOrAWatchThatLagsChangesNoTime(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		b := s.port("b")
		c := s.skewed("c", -years)
		s.Elapse(time.Minute)
		c.skew.Store(0)
		s.Elapse(time.Second)
		a.skew.Store(int64(-years))
		if x, y := a.clockError("/a"), b.clockError("/b"); x != 0 || y != 0 {
			s.Errorf("after two clocks were set, times are wrong by %v and %v", x, y)
		}
		s.Elapse(time.Minute)
		release := a.holdWatch()
		b.command("srvr") // a sees these reports a minute late
		s.Elapse(time.Minute)
		release()
		if wrong := a.clockError("/late"); wrong != 0 {
			s.Errorf("after a lag, the time is wrong by %v", wrong)
		}
	})
}

func TestMonitorsSeeOneLeader(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		expectStates := func(want string, ports ...*testPort) {
			s.Helper()
			s.Elapse(rollCallTTL + time.Second)
			var got []string
			for _, p := range ports {
				state := p.mntrValue("zk_server_state")
				got = append(got, state+p.mntrValue("zk_synced_followers"))
				if !strings.Contains(p.command("srvr"), "Mode: "+state+"\n") {
					s.Errorf("srvr does not report %s", state)
				}
			}
			if strings.Join(got, " ") != want {
				s.Errorf("%v, want %s", got, want)
			}
		}
		a := s.port("a")
		expectStates("standalone", a)
		b, c := s.port("b"), s.port("c")
		expectStates("leader2 follower follower", a, b, c)
		a.Crash()
		expectStates("follower leader1", c, b)
		expectStates("leader2 follower follower", s.port("a"), b, c)

		revision := func() int64 {
			resp, _ := s.Server().Get(context.Background(), cutKey)
			return resp.Header.Revision
		}
		before := revision()
		s.Elapse(10 * time.Minute)
		if revision() != before || s.keys(leaseKeys) != 0 {
			s.Errorf("idle ports have written %d times", revision()-before)
		}
	})
}

func TestToolsCanReadEachLine(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a, _ := s.port("a"), s.port("b")
		c := a.connect()
		c.noPings.Store(true)
		c.do(set("/", ""))
		time.AfterFunc(300*time.Millisecond, a.holdWatch())
		c.do(set("/", ""))
		c.do(get("/"))
		for line := range strings.Lines(a.command("mntr")) {
			if !regexp.MustCompile(`^(zk_\w+\t\d+|zk_version\t[\w.-]+|zk_server_state\tleader)\n$`).MatchString(line) {
				s.Errorf("mntr has %q", line)
			}
		}
		if got := a.mntrValue("zk_min_latency") + " " + a.mntrValue("zk_avg_latency") + " " + a.mntrValue("zk_max_latency"); got != "0 100 300" {
			s.Errorf("latencies: %s", got)
		}
		if got := a.command("stat"); !strings.Contains(got, "(queued=0,recved=3,sent=4)\n\nLatency min/avg/max: 0/100/300\n") {
			s.Errorf("stat: %s", got)
		}
	})
}

func FuzzReport(f *testing.F) {
	f.Add([]byte(report{reportHello, "name", 7, 1 << 40, 3}.encode()))
	f.Add([]byte("junk"))
	f.Fuzz(func(t *testing.T, value []byte) {
		if r, ok := decodeReport(value); ok {
			if again, ok := decodeReport([]byte(r.encode())); !ok || again != r {
				t.Errorf("%+v comes back as %+v", r, again)
			}
		}
	})
}
