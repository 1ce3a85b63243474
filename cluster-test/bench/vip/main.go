//go:build linux

// Vip measures how fast a virtual IP moves, by pings to it, beside keepalived. Three machines are network
// namespaces, so it needs root:
//
//	cd cluster-test && go run ./bench/vip [-times 20] [-busy 1h] [-loops N] [-only REGEXP] [-peer FILE]
package main

import (
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/internal/lan"
)

var (
	times = flag.Int("times", 20, "how often each fault happens")
	busy  = flag.Duration("busy", time.Hour, "how long the address must stay beside busy processors")
	loops = flag.Int("loops", runtime.NumCPU(), "how many loops keep the processors busy; 0 on a machine that is busy anyway")
	only  = flag.String("only", "", "measure the parts that match: cut, others, faults, processor, busy, default, keepalived")
	peer  = flag.String("peer", "", "the program peer; built if empty")
)

const fastTiming, shortTTL = "timing: {tick: 20ms, election: 200ms}", "--ttl=500ms"

func main() {
	flag.Parse()
	dir := must(os.MkdirTemp("", "vip"))
	if *peer == "" {
		*peer = filepath.Join(dir, "peer")
		must(exec.Command("go", "build", "-o", *peer, "github.com/quorate/quorate/cmd/peer").Output())
	}
	var rows []figure.Row
	part := func(name string, measure func(*site) []figure.Row) {
		if must(regexp.MatchString(*only, name)) {
			log.Printf("%s, in %s; %s", name, dir, figure.Load())
			s := newSite(must(os.MkdirTemp(dir, name)))
			defer s.close()
			rows = append(rows, measure(s)...)
		}
	}
	part("cut", func(s *site) []figure.Row { return s.cuts("TTL 500 ms", 1000, fastTiming, shortTTL) })
	part("others", (*site).others)
	part("faults", (*site).faults)
	part("processor", (*site).processor)
	part("busy", (*site).busy)
	part("default", func(s *site) []figure.Row { return s.cuts("default timing and TTL", 5000, "") })
	part("keepalived-0.1", func(s *site) []figure.Row { return s.keepalived("0.1") })
	part("keepalived-1", func(s *site) []figure.Row { return s.keepalived("1") })
	check(figure.Table(os.Stdout, rows))
	check(os.RemoveAll(dir))
}

// moves harms the holder again and again. Its rows say how long the client had no answer from another machine, and how many
// pings two machines answered. A limit of 0 means no targets.
func (s *site) moves(what string, limit float64, holder func() int, harm, mend func(int)) []figure.Row {
	var took []time.Duration
	first := time.Now()
	for range *times {
		was := holder()
		began := time.Now()
		harm(was)
		took = append(took, s.answer(began, was).At.Sub(began))
		time.Sleep(300 * time.Millisecond) // would the former holder still answer?
		mend(was)
	}
	log.Println(what, took)
	p95, twice := figure.Milliseconds(figure.Quantile(took, 0.95)), float64(lan.CountDuplicates(s.watch.Since(first)))
	rows := []figure.Row{figure.Print(what+", p50", figure.Milliseconds(figure.Quantile(took, 0.5)), "ms"),
		figure.AtMost(what+", p95", p95, "ms", limit, ""), figure.AtMost(what+", pings that two machines answer", twice, "", 0, "")}
	if limit == 0 {
		rows[1], rows[2] = figure.Print(rows[1].Name, p95, "ms"), figure.Print(rows[2].Name, twice, "")
	}
	return rows
}

func (s *site) cuts(what string, limit float64, timing string, flags ...string) []figure.Row {
	s.startNodes(timing)
	s.startCandidates(flags...)
	return s.moves("the holder leads raft and is cut off, "+what, limit, func() int { return s.arrange(true) }, s.cut(true), s.cut(false))
}

// others cuts off raft leaders that do not hold. Every third cut has a new cluster: a machine that is cut off again and
// again lets others serve it for minutes, and arrange would wait for that.
func (s *site) others() []figure.Row {
	moved := 0.0
	for left := *times; left > 0; left -= 3 {
		moved += newSite(must(os.MkdirTemp(s.dir, ""))).needlessMoves(min(left, 3))
	}
	return []figure.Row{figure.AtMost(fmt.Sprintf("needless moves in %d cuts of a raft leader that does not hold", *times), moved, "", float64(*times)/20, "")}
}

func (s *site) needlessMoves(cuts int) (moved float64) {
	defer s.close()
	s.startNodes(fastTiming)
	s.startCandidates(shortTTL)
	for range cuts {
		leader := s.arrange(false)
		fence := s.election().Leader.Fence
		s.cut(true)(leader)
		time.Sleep(1500 * time.Millisecond)
		s.cut(false)(leader)
		s.settle()
		if s.election().Leader.Fence != fence {
			moved++
		}
	}
	return moved
}

func (s *site) faults() (rows []figure.Row) {
	s.startNodes(fastTiming)
	s.startCandidates(shortTTL)
	holder := func() int { s.settle(); return s.answer(time.Now(), -1).Machine }
	signal := func(sig syscall.Signal) func(int) { return func(i int) { check(s.candidates[i].Process.Signal(sig)) } }
	restart := func(i int) { s.candidates[i].Wait(); s.startCandidate(i, shortTTL) }
	rows = append(rows, s.moves("the holder stops in order", 50, holder, signal(syscall.SIGTERM), restart)...)
	ids := []string{s.status(0).ID, s.status(1).ID, s.status(2).ID} // a status asks all nodes, which is no part of a transfer
	rows = append(rows, s.moves("the holder transfers", 50, holder, func(i int) { s.transfer(ids[(i+1)%3]) }, func(int) {})...)
	rows = append(rows, s.moves("the holder is killed", 1000, holder, signal(syscall.SIGKILL), restart)...)
	return append(rows, s.moves("the holder is paused", 1000, holder, signal(syscall.SIGSTOP), signal(syscall.SIGCONT))...)
}

func (s *site) processor() []figure.Row {
	s.watch.Close()
	s.watch = nil
	share := func() float64 {
		used := func() (sum time.Duration) {
			for _, p := range s.processes {
				sum += must(figure.ProcessorTime(p.Process.Pid))
			}
			return sum
		}
		const window = 20 * time.Second
		time.Sleep(5 * time.Second)
		before := used()
		time.Sleep(window)
		return 100 * float64(used()-before) / float64(window)
	}
	s.startNodes(fastTiming)
	idle := share()
	s.startCandidates(shortTTL)
	return []figure.Row{figure.Print("processor time that three candidates add, TTL 500 ms", share()-idle, "% of a core")}
}

func (s *site) busy() []figure.Row {
	s.startNodes(fastTiming)
	s.startCandidates(shortTTL)
	s.settle()
	for range *loops {
		s.start(0, "sh", "-c", "while :; do :; done")
	}
	moved, fence := 0.0, s.election().Leader.Fence
	began := time.Now()
	var idleCommits uint32
	// A second's commits count only if the address has not moved in it, nor just before or after.
	var steady []uint32
	for time.Since(began) < *busy {
		time.Sleep(time.Second)
		steady = append(steady, s.commits())
		if now := s.election().Leader.Fence; now != fence {
			moved++
			fence = now
			steady = nil
		}
		if n := len(steady); n > 2 {
			idleCommits += steady[n-2] - steady[n-3]
		}
	}
	lost, sent := lan.CountLost(s.watch.Since(began))
	return []figure.Row{
		figure.AtMost(fmt.Sprintf("needless moves in %v beside busy processors", *busy), moved, "", 0, ""),
		figure.Print(fmt.Sprintf("pings lost meanwhile, of %d", sent), float64(lost), ""),
		figure.AtMost("commits of nftables meanwhile, without a move", float64(idleCommits), "", 0, ""),
	}
}

func (s *site) keepalived(advert string) []figure.Row {
	if _, err := exec.LookPath("keepalived"); err != nil {
		log.Print("keepalived is skipped: apt-get install keepalived")
		return nil
	}
	for i := range 3 {
		conf := s.write(fmt.Sprint(i, ".conf"), "global_defs {\n vrrp_version 3\n}\nvrrp_instance v {\n state BACKUP\n interface lan0\n virtual_router_id 7\n priority %d\n advert_int %s\n virtual_ipaddress {\n  %v/24\n }\n}\n", 100+i, advert, address)
		s.start(i, "keepalived", "--dont-fork", "--vrrp", "--use-file", conf, "--pid", conf+".pid", "--vrrp_pid", conf+".vrrp")
	}
	holder := func() int { // the highest priority takes the address back
		until(func() bool { return s.answer(time.Now(), -1).Machine == 2 })
		s.linger()
		return 2
	}
	return s.moves("keepalived's holder is cut off, advert_int "+advert, 0, holder, s.cut(true), s.cut(false))
}
