package command

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/zookeeper"
)

// serviceUser runs the node of the package's systemd unit.
const serviceUser = "peer"

func appImportCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name: "import", Usage: "give an application the data of an etcd, or of a ZooKeeper", ArgsUsage: "NAME [FROM]",
		Description: "FROM is the data directory of an etcd, and is only read. Stop that etcd on all hosts,\n" +
			"the leader last. Run this command on that last host only, as root, before the node's\n" +
			"first start. NAME must be in apps of the node's configuration. Keys, revisions and leases\n" +
			"are kept; users and roles are not.\n\n" +
			"FROM may also be a snapshot. That is treated as a restore: the revision jumps, leases are\n" +
			"dropped with their keys, and the command waits for the longest TTL.\n\n" +
			"With --zookeeper there is no FROM. The node runs, and the application has the key zookeeper\n" +
			"and an empty tree. Data, ACLs and Stats are kept; ephemerals are not.",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "config", Usage: "read the node's configuration `FILE`", DefaultText: "the one that the node reads", TakesFile: true},
			&cli.StringFlag{Name: "data-dir", Usage: "the node's data will be in `DIR`", DefaultText: "data_dir of the configuration", TakesFile: true},
			&cli.StringFlag{Name: "wal-dir", Usage: "etcd's own --wal-dir was `DIR`", TakesFile: true},
			&cli.BoolFlag{Name: "without-users", Usage: "import an etcd that has users, and leave them behind", DisableDefaultText: true},
			&cli.BoolFlag{Name: "dry-run", Usage: "only print what would be imported", DisableDefaultText: true},
			&cli.BoolFlag{Name: "no-wait", Usage: "with a snapshot, do not wait for leases, because all clients of that etcd have exited", DisableDefaultText: true},
			outputFlag("table", "json", "yaml"),
		}, zooKeeperImportFlags(o)...),
	}, runAppImport)
}

func runAppImport(c *call) error {
	name, err := c.name()
	if err != nil {
		return err
	}
	from := givenPath(c.arg(1))
	switch {
	case c.flags.IsSet("zookeeper"):
		return c.importZooKeeper(name)
	case c.flags.IsSet("digest"):
		return c.usage("--digest is for a ZooKeeper", "name that with --zookeeper HOST:PORT")
	case c.flags.IsSet("replace-acl"):
		return c.usage("--replace-acl is for a ZooKeeper", "name that with --zookeeper HOST:PORT")
	case from == "":
		return c.usage("FROM is empty", "it names the data directory of an etcd, and --zookeeper names a ZooKeeper; an unset variable may be the cause")
	case isZooKeeperData(from):
		return configError(plain(from)+" has the data of a ZooKeeper, not of an etcd", "a tree is imported from a ZooKeeper that runs, not from its files",
			"start a ZooKeeper on that data and the node, and run: peer app import "+name+" --zookeeper HOST:PORT")
	}
	s, err := c.importSettings(name)
	if err != nil {
		return err
	}
	c.warnOfMove(s)
	input, err := c.openSnapshot(from)
	if err != nil {
		return err
	}
	defer input.close()
	from = input.path
	o := node.RestoreOptions{App: name, EtcdWALDir: c.path("wal-dir"), WithoutUsers: c.flags.Bool("without-users"), NoWait: c.flags.Bool("no-wait"), DryRun: c.flags.Bool("dry-run")}
	if fi, err := os.Stat(from); err == nil && !fi.IsDir() && !o.DryRun && !o.NoWait {
		dry := o
		dry.DryRun = true
		if did, err := node.Restore(c.ctx, s.Config, from, dry); err == nil && did.Wait > 0 {
			c.note("waiting %v, until all leases of that etcd have expired; use --no-wait if all its clients have exited", did.Wait.Round(time.Second))
		}
	}
	if !o.DryRun && (s.base == defaultConfig || s.DataDir == defaultDataDir) {
		makeForService(s.DataDir, s.WALDir)
	}
	did, err := node.Restore(c.ctx, s.Config, from, o)
	err = input.relabel(&did.From, err)
	if err != nil {
		return err
	}
	for _, note := range did.Imported.Notes {
		c.note("%s", note)
	}
	if c.format() != "table" {
		return c.print(did, nil)
	}
	return c.printf("%s\n", importedText(name, did.Imported, o.DryRun))
}

// isZooKeeperData reports whether path is ZooKeeper's directory version-2, a file in it, or up to two levels above it.
func isZooKeeperData(path string) bool {
	if _, err := os.Stat(filepath.Join(path, "member")); err == nil {
		return false
	}
	path, _ = filepath.Abs(path)
	below, _ := fs.Glob(os.DirFS(path), "*/version-2")
	_, err := os.Stat(filepath.Join(path, "version-2"))
	return err == nil || len(below) > 0 || slices.Contains([]string{filepath.Base(path), filepath.Base(filepath.Dir(path))}, "version-2")
}

// importSettings returns the configuration of the node that will have the data. With nothing but --data-dir, the
// name and the size cannot be checked here; the node's start then refuses a mismatch.
func (c *call) importSettings(name string) (*settings, error) {
	s, err := c.settings("wal-dir") // here --wal-dir names etcd's directory, not the node's
	if err != nil {
		return nil, err
	}
	if err := s.requireConfigured(); err != nil {
		return nil, err
	}
	if c.flags.IsSet("data-dir") && !c.flags.IsSet("config") && s.origins["apps"] == "" {
		c.note("no configuration has apps, so the name and the quota are not checked; --config names one")
		s.Apps, s.Database = []node.App{{Name: name, Quota: mostDatabase}}, mostDatabase
	}
	if err := s.complete(); err != nil {
		return nil, err
	}
	if len(s.Join) > 0 && !s.StartAlone {
		return nil, configError("the configuration has join, and not start_alone", "the other nodes would form a cluster without the imported data", "set start_alone: true on all nodes")
	}
	return s, nil
}

// makeForService lets root create the missing directories for the service's user, who then gets the data. If that
// fails, the import creates them, and systemd hands over the data directory.
func makeForService(dirs ...string) {
	u, err := user.Lookup(serviceUser)
	if err != nil || os.Geteuid() != 0 {
		return
	}
	uid, _ := strconv.Atoi(u.Uid)
	gid, _ := strconv.Atoi(u.Gid)
	for _, dir := range dirs {
		if dir != "" && os.Mkdir(dir, 0o700) == nil {
			os.Lchown(dir, uid, gid)
		}
	}
}

func importedText(name string, in *node.Imported, dry bool) string {
	verb := "imported"
	if dry {
		verb = "would import"
	}
	text := fmt.Sprintf("%s as %s: keys: %d (%s), leases: %d, revision: %d", verb, name, in.Keys, roundBytes(in.Bytes), in.Leases, in.Revision)
	if in.Index > 0 {
		text += fmt.Sprintf("; etcd's WAL ends at term %d, index %d", in.Term, in.Index)
	}
	if dry && in.Replayed > 0 {
		text += fmt.Sprintf(", and has %d requests that these figures may lack", in.Replayed)
	}
	return text
}

const mostZooKeeperRequest = 16 << 20

// zooKeeperImportFlags are the flags of app import that copy a ZooKeeper. They need a running node.
func zooKeeperImportFlags(o Options) []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "zookeeper", Usage: "copy the tree of the running ZooKeeper at `HOST:PORT` into this running node; stop its clients first"},
		manyFlag{&cli.GenericFlag{Name: "digest", Usage: "with --zookeeper: log in as `USER:PASSWORD`, for znodes that not everybody may read; may be repeated"}},
		manyFlag{&cli.GenericFlag{Name: "replace-acl", Usage: "with --zookeeper: by `OLD=NEW`, give the rights of sasl:NAME, or of a whole scheme that the port lacks, to digest:USER:PASSWORD, ip:NETWORK or world:anyone; may be repeated"}},
		socketFlag(o),
		timeoutFlag("with --zookeeper: give up after `D`; 0 means no limit", 10*time.Minute),
	}
}

func (c *call) importZooKeeper(name string) error {
	if c.arg(1) != "" {
		return c.usage("FROM and --zookeeper are two sources", "FROM is for an etcd; leave one out")
	}
	for _, flag := range []string{"config", "data-dir", "wal-dir", "without-users", "dry-run", "no-wait"} {
		if c.flags.IsSet(flag) {
			return c.usage("--"+flag+" is for an etcd", "a ZooKeeper is copied into the running node that --socket names")
		}
	}
	var done zookeeper.Imported
	var app node.AppInfo
	var largest int64
	if err := c.askApps("import the ZooKeeper", func(ctx context.Context, r node.Remote) error {
		all, err := r.Apps(ctx)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(all, func(a node.AppInfo) bool { return a.Name == name && a.ZooKeeper != "" })
		if i < 0 { // a mistyped name must not get the tree
			return &problem.Error{Problem: problem.Problem{What: "this node has no ZooKeeper port for an application " + shown(name), Why: "its configuration does not have that name under apps, or without the key zookeeper",
				Do: "see " + c.self("app ls") + "; or add it, as in apps: {NAME: {zookeeper: 2181}}, and restart the node"}}
		}
		app = all[i]
		client, err := node.Dial(ctx, app.Socket)
		if err != nil {
			return err
		}
		defer client.Close(ctx) // the client holds no locks
		done, err = zookeeper.Import(ctx, client.Etcd(), trimmed(c.flags.String("zookeeper")), zookeeper.ImportOptions{
			Digests: *c.flags.Generic("digest").(*many), ReplaceACLs: *c.flags.Generic("replace-acl").(*many), Quota: app.Quota, MaxRequest: app.ZooKeeperMaxRequest,
			Oversized: func(path string, request int64) {
				c.note("the znode %q can be read, but not written again: that takes a request of %s", path, roundBytes(request))
				largest = max(largest, request)
			},
		})
		return err
	}); err != nil {
		return err
	}
	if done.Restricted > 0 {
		c.note("znodes whose ACLs do not let everybody do everything: %d, such as %q; the port enforces ACLs, so if that ZooKeeper has skipACL=yes or a super user, see that its clients have the logins that the ACLs name",
			done.Restricted, done.FirstRestricted)
	}
	if done.Replaced > 0 {
		c.note("znodes whose ACLs were replaced: %d", done.Replaced)
	}
	if limit := (largest>>20 + 1) << 20; limit > mostZooKeeperRequest {
		c.note("zookeeper_max_request in apps can be %s at most, so clients must store less in the larger znodes", exactBytes(mostZooKeeperRequest))
	} else if largest > 0 {
		c.note("to write them, set zookeeper_max_request of %s in apps to %s and its quota to at least %s on all nodes, and restart the nodes one at a time",
			name, exactBytes(limit), exactBytes(max(app.Quota, 8*limit)))
	}
	if c.format() != "table" {
		return c.print(done, nil)
	}
	return c.printf("imported as %s: znodes: %d (%s), ephemerals left out: %d; clients can now use %s\n", name, done.Znodes, roundBytes(done.Bytes), done.Ephemerals, app.ZooKeeper)
}
