//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/rpc"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/cluster-test/rig"
)

const (
	workerArg = "worker" // makes this program one process of an application
	bulkJobs  = 5000     // in one call
)

// A job is nearly empty, and its handler does nothing.
type job struct {
	N int `json:"n"`
}

// Kind names the job's type for River and asynq.
func (job) Kind() string { return "job" }

// A tuning says what a consumer is configured for. The zero value means the library's defaults.
type tuning int

const (
	forThroughput tuning = iota + 1
	forRecovery          // from the death of a process
)

// A queue is one library.
type queue interface {
	enqueue(ctx context.Context, j job) error
	enqueueAll(ctx context.Context, jobs []job) error
	// consume calls handle for each job. stop returns when all acknowledgements are stored.
	consume(ctx context.Context, t tuning, handle func()) (stop func() error, err error)
	// empty removes all jobs. It is called in every process.
	empty(ctx context.Context) error
}

type workerConfig struct {
	Library string
	Index   int // among the processes
	Port    int // of the server, or of the first node
	Dir     string
	Join    []string // empty for a single node
	Secret  string
}

// A Request has the arguments of all methods of a Worker.
type Request struct {
	Callers, Jobs int
	For           time.Duration
	Tuning        tuning
	Hang          bool // handlers never return
}

// A Reply has the results of all methods of a Worker.
type Reply struct {
	Jobs  int
	Heap  uint64 // live bytes
	Leads bool
}

// A Worker produces and consumes jobs on the parent's request.
type Worker struct {
	ctx     context.Context
	queue   queue
	stop    func() error
	handled atomic.Int64
}

type pipes struct {
	io.Reader
	io.WriteCloser
}

// serveWorker serves the parent over stdin and stdout, until it is killed.
func serveWorker(config string) (err error) {
	var c workerConfig
	if err := json.Unmarshal([]byte(config), &c); err != nil {
		return err
	}
	w := &Worker{ctx: context.Background()}
	switch c.Library {
	case quorateLibrary:
		w.queue, err = openQuorate(w.ctx, c)
	case riverLibrary:
		w.queue, err = openRiver(w.ctx, c)
	case asynqLibrary:
		w.queue = openAsynq(w.ctx, c)
	}
	if err != nil {
		return fmt.Errorf("open %s: %w", c.Library, err)
	}
	if err := rpc.Register(w); err != nil {
		return err
	}
	rpc.ServeConn(pipes{os.Stdin, os.Stdout})
	return nil
}

// Enqueue lets each caller enqueue one job after the other.
func (w *Worker) Enqueue(r Request, reply *Reply) error {
	var done atomic.Int64
	end := time.Now().Add(r.For)
	err := rig.All(make([]struct{}, r.Callers), func(struct{}) (err error) {
		for err == nil && time.Now().Before(end) {
			err = w.queue.enqueue(w.ctx, job{int(done.Add(1))})
		}
		return err
	})
	reply.Jobs = int(done.Load())
	return err
}

// EnqueueBulk enqueues the jobs from one caller.
func (w *Worker) EnqueueBulk(r Request, _ *Reply) (err error) {
	for left := r.Jobs; left > 0 && err == nil; left -= bulkJobs {
		jobs := make([]job, min(left, bulkJobs))
		for i := range jobs {
			jobs[i].N = left - i
		}
		err = w.queue.enqueueAll(w.ctx, jobs)
	}
	return err
}

// Consume starts a consumer.
func (w *Worker) Consume(r Request, _ *Reply) (err error) {
	w.handled.Store(0)
	w.stop, err = w.queue.consume(w.ctx, r.Tuning, func() {
		w.handled.Add(1)
		if r.Hang {
			select {}
		}
	})
	return err
}

// Handled counts the jobs that the consumer has begun.
func (w *Worker) Handled(_ Request, reply *Reply) error {
	reply.Jobs = int(w.handled.Load())
	return nil
}

// Stop stops the consumer.
func (w *Worker) Stop(Request, *Reply) error { return w.stop() }

// Empty removes all jobs.
func (w *Worker) Empty(Request, *Reply) error { return w.queue.empty(w.ctx) }

// Analyze updates PostgreSQL's statistics, as its autovacuum would do within a minute.
func (w *Worker) Analyze(Request, *Reply) (err error) {
	if q, ok := w.queue.(*riverQueue); ok {
		_, err = q.pool.Exec(w.ctx, "ANALYZE river_job")
	}
	return err
}

// Leads reports whether this process has the raft leader.
func (w *Worker) Leads(_ Request, reply *Reply) error {
	if q, ok := w.queue.(*quorateQueue); ok {
		s := q.node.Status()
		reply.Leads = s.Leader == s.ID
	}
	return nil
}

// Heap measures the live heap.
func (w *Worker) Heap(_ Request, reply *Reply) error {
	runtime.GC()
	runtime.GC() // the first one leaves the contents of pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	reply.Heap = m.HeapAlloc
	return nil
}
