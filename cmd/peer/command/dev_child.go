package command

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/node"
)

// A child is the configuration that dev --nodes sends to the process of one node. It is sent
// through stdin, because the secret must not appear in a process list.
type child struct {
	Name string
	Dir  string
	Base int
	plan
}

// childTimeout is how long a node tries to release its locks when it stops. The timeout can be
// short: with quorum the release is quick, and without quorum it is impossible.
const childTimeout = 2 * time.Second

var errParentGone = errors.New("the process that started this node is gone")

func childCommand() *cli.Command {
	return command(&cli.Command{
		Name:   "node",
		Usage:  "run one node; only dev --nodes calls this command",
		Hidden: true,
		Flags:  []cli.Flag{&cli.StringFlag{Name: "log-level", Hidden: true, Value: "warn"}},
	}, runChild)
}

// runChild runs one node, as long as its stdin is open. So the node ends with its parent, even
// if the parent is killed.
func runChild(c *call) error {
	var in child
	d := json.NewDecoder(c.app.Reader)
	if err := d.Decode(&in); err != nil {
		return failure(codeUsage, "this command is called by dev --nodes", fmt.Sprintf("it expects its instructions on stdin: %v", err), "use "+c.self("dev --nodes 3"))
	}
	log, err := c.logger()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(c.ctx)
	defer cancel(nil)
	go func() {
		io.Copy(io.Discard, io.MultiReader(d.Buffered(), c.app.Reader))
		cancel(errParentGone)
	}()
	c.ctx = ctx
	n, err := node.Start(ctx, node.Config{
		Name: in.Name, Cluster: in.Cluster, Secret: node.SecretText(in.Secret), Join: in.Join, BasePort: in.Base,
		DataDir: in.Dir, CloseTimeout: childTimeout, Logger: log,
	})
	if err != nil {
		return c.startError(err)
	}
	return c.hold(n, func() {})
}
