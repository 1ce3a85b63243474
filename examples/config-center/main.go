// Config-center shares limits among all processes of a program. A change reaches them without a restart, and can be
// rolled back. After a deletion the default applies again.
//
//	go run ./cmd/peer dev --nodes 3      # paste its export line into two more terminals
//	go run ./examples/config-center      # a process that goes by the limits; start several
//	go run ./examples/config-center 200  # 200 requests a second from now on
//	peer setting set limits '{"rps": 300, "block": ["10.9.8.7"]}'
//	peer setting rollback limits 1
//	peer setting delete limits
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes/setting"
)

type Limits struct {
	RPS   int      `json:"rps"`   // requests a second
	Block []string `json:"block"` // addresses that are not served
}

// Validate is called before this program writes a value, and before it accepts one from another process.
func (l Limits) Validate() error {
	if l.RPS <= 0 {
		return fmt.Errorf("%d requests a second: must be more than 0", l.RPS)
	}
	return nil
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, args []string) error {
	c, err := node.Dial(ctx, "")
	if err != nil {
		return err
	}
	defer c.Close(context.Background())
	limits := setting.New(c, "limits", Limits{RPS: 100})

	if len(args) > 0 {
		rps, err := strconv.Atoi(args[0])
		if err != nil || len(args) > 1 {
			return errors.New("usage: config-center [REQUESTS_A_SECOND]")
		}
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second) // without quorum it would block
		defer cancel()
		_, err = limits.Update(ctx, func(l *Limits) error { l.RPS = rps; return nil })
		return err
	}

	// If you only need the current limits, for example in each request, limits.Load() reads them
	// from memory.
	for current, err := range limits.Watch(ctx) {
		if err != nil {
			log.Print("going on with the last good limits: ", err)
			continue
		}
		log.Printf("version %d: %d requests a second, blocked: %q", current.Number, current.Value.RPS, current.Value.Block)
	}
	return nil // shutting down
}
