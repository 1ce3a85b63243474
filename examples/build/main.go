// Build runs a task graph on several machines. Each task starts when its dependencies are done. The tests fail here, so
// nothing is published until an operator intervenes.
//
//	go run ./cmd/peer dev --nodes 3        # paste its export line into two more terminals
//	go run ./examples/build                # a worker; start several
//	go run ./examples/build v1             # adds the tasks of a build
//	peer queue show builds                 # one task waits for the dead letter v1/test
//	peer kv put /builds/v1/fixed yes
//	peer queue dead requeue builds v1/test # or: waive, to publish anyway; drop, to give up
package main

import (
	"context"
	"flag"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// A Task is one step of one build.
type Task struct {
	Build string `json:"build"`
	Step  string `json:"step"`
}

// steps is the graph, in topological order.
var steps = []struct {
	name  string
	needs []string
}{
	{"fetch", nil},
	{"compile", []string{"fetch"}},
	{"docs", []string{"fetch"}},
	{"test", []string{"compile"}},
	{"package", []string{"compile", "docs"}},
	{"publish", []string{"test", "package"}},
}

// add enqueues the tasks of a build. Their IDs make it safe to retry.
func add(ctx context.Context, tasks *recipes.Queue[Task], build string) error {
	refs := map[string]string{}
	for _, step := range steps {
		o := recipes.ItemOptions{ID: build + "/" + step.name}
		for _, need := range step.needs {
			o.After = append(o.After, refs[need])
		}
		r, err := tasks.Enqueue(ctx, Task{build, step.name}, o)
		if err != nil {
			return err
		}
		refs[step.name] = r.Ref
	}
	return nil
}

// runTask simulates the work.
func runTask(ctx context.Context, c *recipes.Client, t Task) error {
	log.Printf("%s/%s begins", t.Build, t.Step)
	select {
	case <-time.After(200 * time.Millisecond):
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if t.Step == "test" {
		fixed, err := c.Etcd().Get(ctx, "/builds/"+t.Build+"/fixed")
		if err != nil {
			return err // retried with backoff
		}
		if fixed.Count == 0 {
			log.Printf("%s/%s has failed", t.Build, t.Step)
			return recipes.Reject("2 of 40 tests fail") // another attempt cannot help
		}
	}
	log.Printf("%s/%s is done", t.Build, t.Step)
	return nil
}

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, flag.Args()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, builds []string) error {
	c, err := node.Dial(ctx, "", recipes.Options{Drain: 5 * time.Second, Logger: slog.Default()}) // after SIGTERM, running handlers may finish
	if err != nil {
		return err
	}
	defer c.Close(context.WithoutCancel(ctx))
	tasks := recipes.NewQueue[Task](c, "builds", recipes.QueueOptions{
		TTL:           3 * time.Second,
		RecoverPanics: true,
		MaxDead:       1000,
	})
	if err := tasks.SetLimits(ctx, recipes.QueueLimits{AtOnce: 4}); err != nil { // across all workers
		return err
	}
	for _, build := range builds {
		if err := add(ctx, tasks, build); err != nil {
			return err
		}
	}
	if len(builds) > 0 {
		return nil
	}
	err = tasks.Consume(ctx, 4, func(ctx context.Context, d *recipes.Delivery[Task]) error { return runTask(ctx, c, d.Value) })
	if ctx.Err() != nil {
		return nil // shutting down
	}
	return err
}
