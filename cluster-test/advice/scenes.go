package advice

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/wire"
	"github.com/quorate/quorate/node"
)

// Scenes are all there are. unplayed.txt lists the codes that have none.
var Scenes = []Scene{
	{"missing machines", []string{"voters-missing", "voter-missing", "no-quorum"}, true, 3, missingMachines},
	{"leaving", []string{"left", "data-lost"}, true, 3, leaving},
	{"one box", []string{"app-port", "snapshot-missing", "space-low"}, true, 1, oneBox},
	{"backup disk", []string{"snapshot-copy-failed"}, false, 1, backupDisk},
	{"poison message", []string{"subscriber-stuck"}, false, 1, poisonMessage},
	{"failing key", []string{"key-failing"}, false, 2, failingKey},
	{"bad files", []string{"files-failing"}, false, 1, badFiles},
	{"quota", []string{"app-quota"}, false, 1, quota},
	{"stranger", []string{"seed-stranger", "client-early"}, false, 4, stranger},
	{"no majority for a newcomer", []string{"leader-missing", "members-silent"}, false, 4, newcomer},
	{"served machine", []string{"learner-missing", "no-data", "unserved", "served-missing"}, false, 3, servedMachine},
	{"wrong disk", []string{"data-other"}, false, 3, wrongDisk},
	{"two clusters", []string{"foreign-cluster", "two-clusters"}, false, 3, twoClusters},
	{"take-over in a pair", []string{"take-over-unknown", "taken-over"}, false, 2, takeOverPair},
	{"take-over by an old copy", []string{"changes-set-aside"}, false, 2, oldCopy},
	{"take-over of three", []string{"take-over-unnamed"}, false, 3, takeOverThree},
	{"new secret", []string{"secret-waits", "other-secret"}, false, 2, newSecret},
	{"lost box after a new secret", []string{"taken-over-secret"}, false, 2, lostBox},
	{"new box for a pair", []string{"copy-silent"}, false, 3, newBox},
	{"closed port", []string{"applies-long"}, false, 2, closedPort},
	{"full voter", []string{"leader-space-low"}, false, 3, fullVoter},
	{"lost files", []string{"files-gone"}, false, 2, lostFiles},
}

func missingMachines(s *stage) {
	s.cluster(3, 3)
	s.start(s.n[0])
	forming := s.shows(s.n[0], "voters-missing").look(s.n[0], "peer status", "waiting")
	s.up(s.n...)
	s.goes(forming)
	s.off(s.n[2])
	one := s.shows(s.n[0], "voter-missing").look(s.n[0], "peer status", "n3")
	s.off(s.n[1])
	two := s.shows(s.n[0], "no-quorum").look(s.n[0], "peer status", "n2")
	s.start(s.n[1], s.n[2])
	s.goes(two, one)
}

func leaving(s *stage) {
	s.cluster(3, 3)
	s.up(s.n...)
	d := s.n[2]
	s.sh(d, "peer leave --force")
	s.goes(s.shows(d, "left").run(d, "peer join"))
	s.up(s.n...)
	s.off(d)
	s.do(func() error { return os.RemoveAll(filepath.Join(d.Data(), memberDir)) })
	s.start(d)
	s.goes(s.shows(d, "data-lost").run(d, "peer join"))
	s.up(s.n...)
}

const memberDir = "etcd"

func oneBox(s *stage) {
	d := s.n[0]
	disk := rig.Volume(d.Data())
	s.do(disk.Mount)
	d.Config["apps"] = "{shop: {port: 2379}}"
	quit := s.squat(d, "127.0.0.1:2379")
	s.up(d)
	port := s.shows(d, "app-port").look(d, "ss ", "pid=")
	quit()
	s.goes(port)

	s.sh(d, "peer kv put a 1 && peer snapshot save")
	name := "yesterday"
	s.goes(s.refuses("snapshot-missing", func(ctx context.Context) error { _, err := d.Remote().CheckSnapshot(ctx, name); return err }).
		listed(d, &name))

	s.do(func() error { return disk.Fill(50 << 20) })
	full := s.shows(d, "space-low").look(d, "df ", "Avail")
	s.do(disk.Free)
	s.goes(full)
}

// listed takes the name of a snapshot from the list that the advice names.
func (p *shown) listed(d *rig.Daemon, name *string) *shown {
	p.follow(d, "peer snapshot ls", "", func(out string, err error) error {
		if lines := strings.Split(out, "\n"); len(lines) > 1 {
			*name, _, _ = strings.Cut(lines[1], " ")
		}
		return err
	})
	return p
}

// squat is another program on ports of the machine, which greets each caller and hangs up.
func (s *stage) squat(d *rig.Daemon, addrs ...string) (quit func()) {
	var listeners []net.Listener
	var serving sync.WaitGroup
	for _, addr := range addrs {
		s.do(func() error {
			l, err := s.net.Listen(slices.Index(s.n, d), addr)
			if err != nil {
				return err
			}
			listeners = append(listeners, l)
			serving.Go(func() {
				for c, err := l.Accept(); err == nil; c, err = l.Accept() {
					fmt.Fprint(c, "220 mail is welcome\r\n")
					c.Close()
				}
			})
			return nil
		})
	}
	return func() {
		for _, l := range listeners {
			l.Close()
		}
		serving.Wait()
	}
}

func backupDisk(s *stage) {
	d := s.n[0]
	vault := filepath.Join(filepath.Dir(d.Data()), "vault")
	d.Config["snapshots"] = "{copy: " + vault + "}"
	s.up(d)
	s.sh(d, "peer snapshot save")
	failed := s.shows(d, "snapshot-copy-failed")
	s.do(func() error { return os.Mkdir(vault, 0o777) })
	s.sh(d, "peer kv put k v")
	s.goes(failed.run(d, "peer snapshot save"))
	s.sh(d, "peer snapshot show "+vault+"/*.db")
}

func quota(s *stage) {
	d := s.n[0]
	d.Config["apps"] = "{shop: {quota: 64KiB}}"
	s.up(d)
	s.sh(d, `for i in $(seq 9); do peer kv put --app shop k$i "$(printf %020000d 0)" || break; done; ! peer kv put --app shop k0 "$(printf %020000d 0)"`)
	full := s.shows(d, "app-quota").look(d, "peer app ls", "shop")
	s.sh(d, "for i in 1 2 3; do peer kv del --app shop k$i; done")
	s.goes(full)
	s.sh(d, "peer kv put --app shop k0 v")
}

func stranger(s *stage) {
	s.cluster(3, 3)
	client := s.n[3]
	client.Config["client"] = "true"
	delete(client.Config, "voters")
	quit := s.squat(s.n[2], ":4780", ":4781")
	s.start(s.n[0], s.n[1], client)
	odd := s.shows(s.n[0], "seed-stranger").look(s.n[2], "ss ", ":4781")
	early := s.shows(client, "client-early").look(s.n[0], "peer status", "waiting")
	quit()
	s.start(s.n[2])
	s.goes(odd, early)
}

func newcomer(s *stage) {
	s.cluster(3, 3)
	s.up(s.n[:3]...)
	s.off(s.n[1], s.n[2])
	s.shows(s.n[0], "no-quorum")
	late := s.n[3]
	s.start(late)
	leaderless := s.shows(late, "leader-missing").look(s.n[0], "peer status", "n2")
	s.cable(s.n[0], wire.Link{Cut: true})
	silent := s.shows(late, "members-silent").look(s.n[0], "peer status", "no quorum")
	s.cable(s.n[0], wire.Link{})
	s.start(s.n[1], s.n[2])
	s.goes(leaderless, silent)
}

// pair forms a cluster of the first two machines.
func (s *stage) pair() (voter, spare *rig.Daemon) {
	s.cluster(2, 1)
	s.up(s.n[:2]...)
	// Both found the cluster as voters, and then one gives up its vote.
	s.sh(s.n[0], "until peer member ls | grep -q learner; do sleep 0.2; done")
	s.up(s.n[:2]...)
	voter, spare = s.n[0], s.n[1]
	s.do(func() error {
		status, err := voter.Remote().Status(s.ctx)
		if status.Leader != status.ID {
			voter, spare = spare, voter
		}
		return err
	})
	return voter, spare
}

func servedMachine(s *stage) {
	voter, spare := s.pair()
	d := s.n[2]
	s.up(d)
	asked := d
	none := s.refuses("no-data", func(ctx context.Context) error { _, err := asked.Remote().SaveSnapshot(ctx); return err })
	asked = voter
	if strings.Contains(none.Do, spare.Name) {
		asked = spare
	}
	s.goes(none.run(asked, "peer snapshot save"))

	s.cable(d, wire.Link{Ports: []uint16{4781}})
	s.sh(d, "! peer kv put --timeout 3s a 1")
	alone := s.shows(d, "unserved").look(voter, "peer status", "quorum yes")
	s.cable(d, wire.Link{})
	s.goes(alone)

	s.off(spare)
	missing := s.shows(voter, "learner-missing").look(voter, "peer status", spare.Name)
	s.start(spare)
	s.goes(missing)

	s.cable(d, wire.Link{Cut: true})
	gone := s.shows(voter, "served-missing").look(d, "peer status", "no quorum")
	s.cable(d, wire.Link{})
	s.goes(gone)
}

// newBox has a machine that comes for the place of a copy which is lost.
func newBox(s *stage) {
	voter, spare := s.pair()
	s.off(spare)
	s.start(s.n[2])
	s.goes(s.shows(s.n[2], "copy-silent").run(voter, "peer member remove"))
	s.up(voter, s.n[2])
}

// closedPort has a newcomer whose firewall lets it call the leader, and does not let the leader call back.
func closedPort(s *stage) {
	s.cluster(1, 1)
	first, late := s.n[0], s.n[1]
	s.up(first)
	s.sh(late, "nft add table inet wall && nft add chain inet wall in '{ type filter hook input priority 0; }' && nft add rule inet wall in tcp dport 4781 drop")
	s.start(late)
	waits := s.shows(late, "applies-long").look(first, "peer status", late.Name)
	s.sh(late, "nft delete table inet wall")
	s.goes(waits)
	s.up(s.n...)
}

// fullVoter has a served machine, and a sole voter that cannot hand the lead to anybody.
func fullVoter(s *stage) {
	s.cluster(1, 1)
	voter, served := s.n[0], s.n[2]
	disk := rig.Volume(voter.Data())
	s.do(disk.Mount)
	s.up(s.n[:2]...) // the second one takes the place of the copy
	s.up(served)
	s.do(func() error { return disk.Fill(50 << 20) })
	full := s.await("leader-space-low", func(ctx context.Context) ([]node.Problem, error) {
		s.shell(served, "peer kv put --timeout 3s a 1") // it knows of the voter's disk only by a refusal
		status, err := served.Remote().Status(ctx)
		return status.Problems, err
	}).look(voter, "peer status", "MiB")
	s.do(disk.Free)
	s.goes(full)
}

func wrongDisk(s *stage) {
	s.cluster(3, 3)
	s.up(s.n...)
	d, other := s.n[2], s.n[1]
	s.off(d, other)
	s.sh(d, fmt.Sprintf("rm -r data/%[1]s && cp -a ../%[2]s/data/%[1]s data/", memberDir, other.Name))
	s.start(d, other)
	// Only a working majority can give a copy of the data, so the advice names the command only once there is one.
	s.awaitAdvice(d, "peer join")
	s.goes(s.shows(d, "data-other").run(d, "peer join"))
	s.up(s.n...)
}

func twoClusters(s *stage) {
	s.cluster(2, 1)
	stays, other, third := s.n[0], s.n[1], s.n[2]
	stays.Config["join"], other.Config["join"] = s.list(stays), s.list(other)
	s.up(stays, other)
	s.off(stays, other)
	stays.Config["join"], other.Config["join"] = third.Config["join"], third.Config["join"]
	s.start(stays, other)
	foreign := s.shows(stays, "foreign-cluster")
	s.start(third)
	both := s.shows(third, "two-clusters")
	s.goes(both.run(other, "peer join"), foreign)
	s.up(s.n...)
}

func takeOver(d *rig.Daemon, lost string) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := d.Remote().TakeOver(ctx, node.TakeOverOptions{Lost: []string{lost}})
		return err
	}
}

// writable makes a write the sign that all is well, where the printed command does what was refused.
func (p *shown) writable(d *rig.Daemon) *shown {
	p.ask = func(context.Context) ([]node.Problem, error) {
		_, err := p.s.shell(d, "peer kv put a 1")
		return nil, err
	}
	return p
}

// takeOverPair has a voter that is only cut off, and goes on.
func takeOverPair(s *stage) {
	voter, spare := s.pair()
	s.cable(voter, wire.Link{Cut: true})
	s.shows(spare, "no-quorum")
	s.goes(s.refuses("take-over-unknown", takeOver(spare, "nobody")).run(spare, "peer take-over").writable(spare))
	s.sh(voter, "peer kv put b 1") // without data of its own it would join by itself
	s.cable(voter, wire.Link{})
	s.goes(s.shows(voter, "taken-over").run(voter, "peer join"))
	s.up(s.n...)
}

// oldCopy has a voter that comes back with writes which the copy never had.
func oldCopy(s *stage) {
	voter, spare := s.pair()
	s.off(spare)
	s.sh(voter, "for i in 1 2 3; do peer kv put missed $i; done")
	s.cable(voter, wire.Link{Cut: true})
	s.off(voter)
	s.start(spare)
	s.shows(spare, "no-quorum")
	s.sh(spare, "peer take-over --lost "+voter.Name)
	s.cable(voter, wire.Link{})
	s.start(voter)
	s.goes(s.shows(voter, "changes-set-aside").run(voter, "peer snapshot rm"))
}

func takeOverThree(s *stage) {
	s.cluster(3, 3)
	s.up(s.n...)
	d := s.n[0]
	s.off(s.n...)
	d.Config["start_alone"] = "true"
	s.start(d)
	s.goes(s.refuses("take-over-unnamed", takeOver(d, "n2")).run(d, "peer take-over").writable(d))
}

// link is what peer invite prints for a machine on another network. The rig's switch passes no broadcast.
func link(invitation string) string {
	_, rest, _ := strings.Cut(invitation, "another network: peer accept ")
	line, _, _ := strings.Cut(rest, "\n")
	return line
}

// paired joins two boxes by a code. The first one is the voter.
func (s *stage) paired() (first, second *rig.Daemon) {
	first, second = s.n[0], s.n[1]
	s.up(s.n...)
	s.sh(second, "peer accept --give-up-data "+link(s.sh(first, "peer invite")))
	s.up(s.n...)
	return first, second
}

// pairAgain follows the advice to invite on one box and to accept on the other.
func (p *shown) pairAgain(invites, accepts *rig.Daemon) *shown {
	code := ""
	p.follow(invites, "peer invite", "", func(out string, err error) error { code = link(out); return err })
	p.follow(accepts, "peer accept", " "+code, func(_ string, err error) error { return err })
	return p
}

func lostBox(s *stage) {
	lost, good := s.paired()
	s.off(lost)
	s.shows(good, "no-quorum")
	s.sh(good, "peer take-over --lost "+lost.Name+" && peer secret change")
	s.start(lost)
	s.goes(s.shows(lost, "taken-over-secret").pairAgain(good, lost))
	s.up(s.n...)
}

func newSecret(s *stage) {
	first, second := s.paired()
	s.off(second)
	waits := s.refuses("secret-waits", func(ctx context.Context) error { _, err := first.Remote().ChangeSecret(ctx); return err })
	s.goes(waits.run(first, "peer secret change").writable(first))
	s.start(second)
	s.goes(s.shows(second, "other-secret").pairAgain(first, second))
	s.up(s.n...)
}

// lostFiles has a version that only one machine ever had, and that machine loses it.
func lostFiles(s *stage) {
	voter, spare := s.pair()
	s.sh(voter, "mkdir site && echo 1 >site/page && peer files put site site --copies 2")
	s.sh(spare, "until test -e data/files/site/current; do sleep 0.1; done") // the link changes after the put
	s.off(spare)
	s.sh(voter, "echo 2 >site/page && peer files put site site --copies 1")
	s.off(voter)
	s.sh(voter, "rm -r data/files")
	s.start(voter, spare)
	s.goes(s.shows(spare, "files-gone").run(spare, "peer files put"))
}
