package zookeeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/bounds"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/zookeeper/internal/tree"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

// The reasons why [Import] refuses. The application is unchanged then.
var (
	// ErrSource: the ZooKeeper cannot be copied. Why: it does not answer, a znode may not be read, or an ACL has a
	// scheme that is not offered. Do: check the address, give the digests of its users, or replace that ACL.
	ErrSource = errors.New("the ZooKeeper cannot be copied")

	// ErrInUse: clients are at work. Why: the application has znodes or sessions, or the ZooKeeper has changed
	// during the copy. Do: stop the clients of both, and wait until their sessions have ended.
	ErrInUse = errors.New("clients are active")

	// ErrTooLarge: the tree does not fit. Why: it may take an eighth of the application's quota. Do: raise the quota
	// on all nodes.
	ErrTooLarge = errors.New("the tree is too large")
)

// ImportOptions are the options of [Import].
type ImportOptions struct {
	// Digests are logins of the form "USER:PASSWORD", for znodes that not everybody may read.
	Digests []string

	// Quota is the application's quota in bytes, as in [Options]. If zero, 64 MiB.
	Quota int64

	// ReplaceACLs are rules of the form "OLD=NEW", for ACLs with a scheme that the port does not offer. OLD is an
	// identity like "sasl:kafka", or a whole scheme like "sasl". NEW gets its rights, and is "world:anyone",
	// "ip:NETWORK", "digest:USER:PASSWORD" or "digest:USER:HASH".
	ReplaceACLs []string

	// MaxRequest is the port's limit in bytes, as in [Options].
	MaxRequest int64

	// Oversized is called after the import for each znode that clients can read, but not write again, since that
	// takes a request of that many bytes. It may be nil.
	Oversized func(path string, request int64)
}

// Imported says what [Import] has copied.
type Imported struct {
	Znodes     int   `json:"znodes"`
	Bytes      int64 `json:"bytes"`      // as they count against the limit of the tree
	Ephemerals int   `json:"ephemerals"` // that were left out
	Zxid       int64 `json:"zxid"`       // the last one of the ZooKeeper

	Replaced  int `json:"replaced,omitempty"`  // znodes whose ACLs were changed by ImportOptions.ReplaceACLs
	Oversized int `json:"oversized,omitempty"` // znodes that cannot be written again; see ImportOptions.Oversized

	// Restricted counts the znodes whose ACLs do not give all rights to everybody, and FirstRestricted is the path of
	// one. The port enforces these ACLs. A ZooKeeper with skipACL=yes has only stored them, and does not report that.
	Restricted      int    `json:"restricted,omitempty"`
	FirstRestricted string `json:"first_restricted,omitempty"`
}

// importer is the name under which an import cuts the log.
const importer = "import"

// Import copies the tree of a running ZooKeeper into an application that has no znodes and no sessions. The
// application gets the whole tree or nothing, and its ports serve it at once. servers is a list like
// "10.0.0.1:2181,10.0.0.2"; the first that answers is read, over plain TCP. The ZooKeeper's clients must be stopped.
//
// Data, ACLs and Stats are preserved. Sequence numbers continue, and new zxids are above the old ones. Ephemerals are
// skipped. Containers and TTL nodes become persistent, since the protocol does not distinguish them from others.
func Import(ctx context.Context, client *clientv3.Client, servers string, o ImportOptions) (Imported, error) {
	rules, err := parseReplacements(o.ReplaceACLs)
	if err != nil {
		return Imported{}, err
	}
	s := newServer(ctx, newPort(client, Options{Quota: o.Quota}, bounds.ZooKeeper{MaxRequest: o.MaxRequest}))
	defer s.fail(nil)
	if err := s.load(); err != nil {
		return Imported{}, err
	}
	if !s.tree.Unused() {
		znodes, sessions := s.tree.Count()
		builtIn, _ := tree.New().Count()
		return Imported{}, refuse(ErrInUse, "the application's ZooKeeper port is in use",
			fmt.Sprintf("it has %d znodes of clients, and %d sessions", znodes-builtIn, sessions),
			"stop its clients, and wait until their sessions have expired, which takes their timeout; "+
				"peer app rm NAME deletes all data of an application")
	}
	from, err := dialSource(ctx, servers, o.Digests)
	if err != nil {
		return Imported{}, err
	}
	copied := copier{tree: tree.New(), limit: s.treeLimit(), replacements: rules, unmapped: map[string]string{}}
	err = copied.walk(from)
	from.close()
	if err != nil {
		return Imported{}, cmp.Or(ctx.Err(), err)
	}
	if len(copied.unmapped) > 0 {
		return Imported{}, unmappedError(copied.unmapped)
	}
	if copied.Bytes > copied.limit {
		return Imported{}, refuse(ErrTooLarge, "the tree does not fit",
			fmt.Sprintf("it takes %s, and may take an eighth of the application's quota of %s", formatSize(copied.Bytes), formatSize(s.Quota)),
			`set "quota" in "apps" to `+formatSize(2*treeShare*copied.Bytes)+" on all nodes, which leaves room to grow, and restart them")
	}
	if err := s.install(copied.tree, copied.Zxid); err != nil {
		return copied.Imported, err
	}
	for path, n := range copied.tree.Walk("/") {
		if request := setDataBytes + int64(len(path)+len(n.Data())); request > s.MaxRequest {
			copied.Oversized++
			if o.Oversized != nil {
				o.Oversized(path, request)
			}
		}
	}
	return copied.Imported, nil
}

// setDataBytes is the size of a setData beside its path and its data.
const setDataBytes = 20

// install stores a tree as a checkpoint. Its cut and its last step count only if no client has written since the load.
func (s *server) install(t *tree.Tree, zxid int64) error {
	noWrites := clientv3.Compare(clientv3.ModRevision(logKeys), "<", s.revision+1).WithPrefix()
	guards, ops := s.log.cutTxn(importer)
	cut, err := s.client.Txn(s.ctx).If(append(guards, noWrites)...).Then(ops...).Commit()
	if err != nil {
		return fmt.Errorf("truncate the log: %w", err)
	}
	if cut.Succeeded {
		gen := cut.Header.Revision
		t.Replace(s.tree, gen, zxid)
		if s.writeCheckpoint(gen, t.Checksum(), t.Encode(), noWrites) {
			return nil
		}
		// An attempt at the last step may have committed although its response was lost.
		stored, err := s.client.Get(s.ctx, baseKey)
		if err != nil {
			return fmt.Errorf("store the tree; if that has succeeded after all, another import will say that the port is in use: %w", err)
		}
		for _, kv := range stored.Kvs {
			if b, err := decodeBase(kv.Value, kv.ModRevision); err == nil && b.gen == gen {
				return nil
			}
		}
	}
	return refuse(ErrInUse, "the application's ZooKeeper port is in use",
		"a client has connected to it during the import", "stop its clients, and import again")
}

// A copier reads the tree of a ZooKeeper.
type copier struct {
	Imported
	tree  *tree.Tree
	limit int64

	replacements replacements
	unmapped     map[string]string // identities without a replacement, each with a path
}

// importBatchSize is how many znodes the copier requests at once.
const importBatchSize = 256

func (c *copier) walk(from *source) (err error) {
	if c.Zxid, err = from.sync(); err != nil {
		return err
	}
	var skippedBytes int64 // data that was only counted, since the tree is too large anyway
	for todo := []string{"/"}; len(todo) > 0; {
		paths := todo[:min(len(todo), importBatchSize)]
		todo = todo[len(paths):]
		err := from.read(paths, func(path string, n sourceZnode) error {
			if n.stat.Owner != 0 {
				c.Ephemerals++
				return nil
			}
			for _, name := range n.children {
				if child := tree.Join(path, name); child != tree.ConfigPath { // it would send clients to the old servers
					todo = append(todo, child)
				}
			}
			if c.tree.Size() > c.limit {
				skippedBytes += int64(len(n.data))
				n.data = nil
			}
			return c.addZnode(path, n)
		})
		if err != nil {
			return err
		}
	}
	c.Bytes = c.tree.Size() + skippedBytes
	last, err := from.sync()
	if err == nil && last != c.Zxid {
		return errSourceChanged
	}
	return err
}

var errSourceChanged = refuse(ErrInUse, "the ZooKeeper has changed during the import", "a client has written, or a session has begun or ended",
	"stop all its clients, wait until their sessions have expired, and import again")

func (c *copier) addZnode(path string, n sourceZnode) error {
	for _, g := range n.grants {
		if g.Scheme == "digest" && strings.HasSuffix(g.ID, hiddenHash) {
			return protectedError(path)
		}
	}
	grants := c.replaceACL(path, n.grants)
	if isRestricted(grants) {
		c.Restricted++
		c.FirstRestricted = cmp.Or(c.FirstRestricted, path)
	}
	if !c.tree.Import(path, n.data, grants, n.stat) {
		return refuse(ErrSource, fmt.Sprintf("the znode %q cannot be imported", path),
			"its name has a character that ZooKeeper's paths may not have", "delete it in the ZooKeeper, and import again")
	}
	c.Znodes++
	return nil
}

func protectedError(path string) error {
	return refuse(ErrSource, fmt.Sprintf("the znode %q cannot be read with its ACL", path), "that takes the rights to read and to administer it",
		"give --digest USER:PASSWORD for a user with these rights, or for ZooKeeper's super user")
}

// codeError explains a code that the ZooKeeper has given for a znode.
func codeError(path string, code wire.Code) error {
	switch code {
	case wire.NoAuth:
		return protectedError(path)
	case wire.NoNode:
		return errSourceChanged
	}
	return refuse(ErrSource, fmt.Sprintf("the znode %q cannot be read", path),
		fmt.Sprintf("the ZooKeeper responds with error %d", code), "check the ZooKeeper's log")
}

func refuse(reason error, what, why, do string) error {
	return &problem.Error{Problem: Problem{What: what, Why: why, Do: do}, Err: reason}
}
