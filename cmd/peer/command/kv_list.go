package command

import (
	"context"
	"errors"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/keyrange"
	"github.com/quorate/quorate/recipes"
)

func runKVLs(c *call) error { return c.listKeys(c.format() == "json") }

// listKeys prints the keys that begin with the first argument, as of one revision.
func (c *call) listKeys(withValues bool) error {
	prefix := c.arg(0)
	from := max(prefix, "\x00")
	read := keyrange.Keys
	if withValues {
		read = keyrange.Values
	}
	warnOfInternal := c.internalKeysWarner(prefix)
	printTo := func(out *listing) keyrange.Visitor {
		return func(kvs []*mvccpb.KeyValue) bool {
			for _, kv := range kvs {
				warnOfInternal(kv.Key)
				switch {
				case c.format() == "json":
					out.addJSON(entryOf(kv))
				case withValues:
					out.addText(printable(string(kv.Key)) + "\n" + c.displayed(kv.Value) + "\n")
				default:
					out.addText(printable(string(kv.Key)) + "\n")
				}
			}
			return out.endPage()
		}
	}
	if c.flags.IsSet("snapshot") {
		out := c.newListing(func() {}) // a file needs no time-out
		if err := c.readSnapshot(func(key string) bool { return strings.HasPrefix(key, prefix) }, printTo(out)); err != nil {
			return err
		}
		if out.count == 0 {
			c.warnOfWildcard(prefix, prefixHint)
		}
		return out.finish()
	}
	return c.withListing("list keys", func(ctx context.Context, client *recipes.Client, out *listing) error {
		rev, err := keyrange.Revision(ctx, client.Etcd(), from)
		if err != nil {
			return err
		}
		err = read(ctx, client.Etcd(), from, clientv3.GetPrefixRangeEnd(prefix), rev, printTo(out))
		switch {
		case errors.Is(err, rpctypes.ErrCompacted):
			return failure(codeError, "the list of keys is incomplete", "its revision was compacted before the output had been read",
				"write the output to a file, and read that")
		case err == nil && out.count == 0:
			c.warnOfWildcard(prefix, prefixHint)
		}
		return err
	})
}

// internalKeysWarner returns a function that warns at the first of Quorate's own keys, unless prefix asks for them.
func (c *call) internalKeysWarner(prefix string) func(key []byte) {
	warned := strings.HasPrefix(prefix, reservedPrefix)
	return func(key []byte) {
		if !warned && strings.HasPrefix(string(key), reservedPrefix) {
			warned = true
			c.logf("warning: the list includes the internal keys under %s, whose values include secret settings; "+
				"to leave them out, give a prefix of your own keys", reservedPrefix)
		}
	}
}
