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
	"github.com/quorate/quorate/internal/text"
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
			"first start. NAME must be in \"apps\" of the node's configuration. Keys, revisions and leases\n" +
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
			&cli.BoolFlag{
				Name:               "no-wait",
				Usage:              "with a snapshot, do not wait for leases, because all clients of that etcd have exited",
				DisableDefaultText: true,
			},
			outputFlag("table", "json", "yaml"),
		}, zooKeeperImportFlags(o)...),
	}, runAppImport)
}

func runAppImport(c *call) error {
	name, err := c.name()
	if err != nil {
		return err
	}
	from := expandPathArg(c.arg(1))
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
		return configError(printable(from)+" has the data of a ZooKeeper, not of an etcd", "a tree is imported from a ZooKeeper that runs, not from its files",
			"start a ZooKeeper on that data and the node, and run: peer app import "+name+" --zookeeper HOST:PORT")
	}
	s, err := c.loadImportConfig(name)
	if err != nil {
		return err
	}
	if err := s.checkVolumes(); err != nil { // before mkdirForService
		return err
	}
	c.warnOfMigration(s)
	input, err := c.openSnapshot(from)
	if err != nil {
		return err
	}
	defer input.close()
	from = input.path
	o := node.RestoreOptions{
		App:          name,
		EtcdWALDir:   c.path("wal-dir"),
		WithoutUsers: c.flags.Bool("without-users"),
		NoWait:       c.flags.Bool("no-wait"),
		DryRun:       c.flags.Bool("dry-run"),
	}
	if fi, err := os.Stat(from); err == nil && !fi.IsDir() && !o.DryRun && !o.NoWait {
		dry := o
		dry.DryRun = true
		if result, err := node.Restore(c.ctx, s.Config, from, dry); err == nil && result.Wait > 0 {
			c.logf("waiting %v, until all leases of that etcd have expired; use --no-wait if all its clients have exited", result.Wait.Round(time.Second))
		}
	}
	if !o.DryRun && (s.configFile == defaultConfig || s.DataDir == defaultDataDir) {
		mkdirForService(s.DataDir, s.WALDir)
	}
	result, err := node.Restore(c.ctx, s.Config, from, o)
	err = input.relabel(&result.From, err)
	if err != nil {
		return err
	}
	for _, note := range result.Imported.Notes {
		c.logf("%s", note)
	}
	if c.format() != "table" {
		return c.print(result, nil)
	}
	return c.printf("%s\n", importedText(name, result.Imported, o.DryRun))
}

// isZooKeeperData reports whether path is ZooKeeper's directory version-2, a file in it, or up to two levels above it.
func isZooKeeperData(path string) bool {
	if _, err := os.Stat(filepath.Join(path, "member")); err == nil {
		return false
	}
	path, _ = filepath.Abs(path)
	sub, _ := fs.Glob(os.DirFS(path), "*/version-2")
	_, err := os.Stat(filepath.Join(path, "version-2"))
	return err == nil || len(sub) > 0 || slices.Contains([]string{filepath.Base(path), filepath.Base(filepath.Dir(path))}, "version-2")
}

// loadImportConfig returns the configuration of the node that will have the data. With nothing but --data-dir, the
// name and the size cannot be checked here; the node's start then refuses a mismatch.
func (c *call) loadImportConfig(name string) (*daemonConfig, error) {
	s, err := c.loadConfig("wal-dir") // here --wal-dir names etcd's directory, not the node's
	if err != nil {
		return nil, err
	}
	if err := s.requireConfigured(); err != nil {
		return nil, err
	}
	if c.flags.IsSet("data-dir") && !c.flags.IsSet("config") && s.origins["apps"] == "" {
		c.logf("no configuration has apps, so the name and the quota are not checked; --config names one")
		s.Apps, s.Database = []node.App{{Name: name, Quota: maxDatabase}}, maxDatabase
	}
	if err := s.complete(); err != nil {
		return nil, err
	}
	if len(s.Join) > 0 && !s.StartAlone {
		return nil, configError("the configuration has join, and not start_alone",
			"the other nodes would form a cluster without the imported data",
			"set start_alone: true on all nodes")
	}
	return s, nil
}

// mkdirForService lets root create the missing directories for the service's user, who then gets the data. If that
// fails, the import creates them, and systemd hands over the data directory.
func mkdirForService(dirs ...string) {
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
	text := fmt.Sprintf("%s as %s: keys: %d (%s), leases: %d, revision: %d", verb, name, in.Keys, text.SizeRoundedUp(in.Bytes), in.Leases, in.Revision)
	if in.Index > 0 {
		text += fmt.Sprintf("; etcd's WAL ends at term %d, index %d", in.Term, in.Index)
	}
	if dry && in.Replayed > 0 {
		text += fmt.Sprintf(", and has %d requests that these figures may lack", in.Replayed)
	}
	return text
}

const maxZooKeeperRequest = 16 << 20

// zooKeeperImportFlags are the flags of app import that copy a ZooKeeper. They need a running node.
func zooKeeperImportFlags(o Options) []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "zookeeper", Usage: "copy the tree of the running ZooKeeper at `HOST:PORT` into this running node; stop its clients first"},
		repeatedFlag{&cli.GenericFlag{
			Name:  "digest",
			Usage: "with --zookeeper: log in as `USER:PASSWORD`, for znodes that not everybody may read; may be repeated",
		}},
		repeatedFlag{&cli.GenericFlag{
			Name: "replace-acl",
			Usage: "with --zookeeper: by `OLD=NEW`, give the rights of sasl:NAME, or of a whole scheme that the port lacks, " +
				"to digest:USER:PASSWORD, ip:NETWORK or world:anyone; may be repeated",
		}},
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
	var imported zookeeper.Imported
	var app node.AppInfo
	var largest int64
	if err := c.appRequest("import the ZooKeeper", func(ctx context.Context, r node.Remote) error {
		all, err := r.Apps(ctx)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(all, func(a node.AppInfo) bool { return a.Name == name && a.ZooKeeper != "" })
		if i < 0 { // a mistyped name must not get the tree
			return &problem.Error{Problem: problem.Problem{
				What: "this node has no ZooKeeper port for an application " + quoteRedacted(name),
				Why:  "its configuration does not have that name under apps, or without the key zookeeper",
				Do:   "see " + c.commandText("app ls") + "; or add it, as in apps: {NAME: {zookeeper: 2181}}, and restart the node",
			}}
		}
		app = all[i]
		client, err := node.Dial(ctx, app.Socket)
		if err != nil {
			return err
		}
		defer client.Close(ctx) // the client holds no locks
		imported, err = zookeeper.Import(ctx, client.Etcd(), trimInput(c.flags.String("zookeeper")), zookeeper.ImportOptions{
			Digests:     *c.flags.Generic("digest").(*stringList),
			ReplaceACLs: *c.flags.Generic("replace-acl").(*stringList),
			Quota:       app.Quota,
			MaxRequest:  app.ZooKeeperMaxRequest,
			Oversized: func(path string, request int64) {
				c.logf("the znode %q can be read, but not written again: that takes a request of %s", path, text.SizeRoundedUp(request))
				largest = max(largest, request)
			},
		})
		return err
	}); err != nil {
		return err
	}
	if imported.Restricted > 0 {
		c.logf("znodes whose ACLs do not let everybody do everything: %d, such as %q; the port enforces ACLs, "+
			"so if that ZooKeeper has skipACL=yes or a super user, see that its clients have the logins that the ACLs name",
			imported.Restricted, imported.FirstRestricted)
	}
	if imported.Replaced > 0 {
		c.logf("znodes whose ACLs were replaced: %d", imported.Replaced)
	}
	if limit := (largest>>20 + 1) << 20; limit > maxZooKeeperRequest {
		c.logf(`"zookeeper_max_request" in "apps" can be %s at most, so clients must store less in the larger znodes`, text.ExactSize(maxZooKeeperRequest))
	} else if largest > 0 {
		c.logf(`to write them, set "zookeeper_max_request" of %s in "apps" to %s and its quota to at least %s on all nodes, and restart the nodes one at a time`,
			name, text.ExactSize(limit), text.ExactSize(max(app.Quota, 8*limit)))
	}
	if c.format() != "table" {
		return c.print(imported, nil)
	}
	return c.printf("imported as %s: znodes: %d (%s), ephemerals left out: %d; clients can now use %s\n",
		name, imported.Znodes, text.SizeRoundedUp(imported.Bytes), imported.Ephemerals, app.ZooKeeper)
}
