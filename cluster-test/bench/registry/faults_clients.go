package registry

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	etcdresolver "go.etcd.io/etcd/client/v3/naming/resolver"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes/grpcresolver"
)

const (
	requestInterval = 20 * time.Millisecond // of each client
	requestTimeout  = 20 * time.Second
	burst           = 90 // concurrent GETs that leave idle connections, as a busy client has them
)

// The clients.
const (
	byGET = iota
	byPOST
	byDialOptions
	byEtcdResolver
	clientKinds
)

// failures counts the failed requests of each client.
type failures [clientKinds]int

type sender func(context.Context) error

// Clients sends requests from one line of stdin until the next, and then prints its failures. It repeats that until stdin
// ends.
func Clients(stdin io.Reader) error {
	ctx, input := context.Background(), json.NewDecoder(stdin)
	var cfg childConfig
	if err := input.Decode(&cfg); err != nil {
		return err
	}
	c, err := node.Dial(ctx, cfg.Socket)
	if err != nil {
		return err
	}
	defer c.Close(ctx)
	stock, err := etcdresolver.NewBuilder(c.Etcd())
	if err != nil {
		return err
	}
	plain := grpc.WithTransportCredentials(insecure.NewCredentials())
	ours, errOurs := grpc.NewClient("peer:///"+rpcService, grpcresolver.DialOptions(c, plain)...)
	theirs, errTheirs := grpc.NewClient("etcd:///"+etcdTarget, plain, grpc.WithResolvers(stock), grpc.WithDefaultServiceConfig("{"+grpcresolver.Balancing+"}"))
	if err := errors.Join(errOurs, errTheirs); err != nil {
		return err
	}
	defer ours.Close()
	defer theirs.Close()
	web := &http.Client{Transport: c.Service(webService).RoundTripper()}
	senders := [clientKinds]sender{
		byGET: httpSender(web, "GET"), byPOST: httpSender(web, "POST"), byDialOptions: grpcSender(ours), byEtcdResolver: grpcSender(theirs),
	}
	for input.Decode(new(bool)) == nil {
		var warming sync.WaitGroup
		for range burst {
			warming.Go(func() { senders[byGET](ctx) })
		}
		warming.Wait()
		fmt.Println("sending")
		failed := sendUntil(senders, func() { input.Decode(new(bool)) })
		if err := json.NewEncoder(os.Stdout).Encode(failed); err != nil {
			return err
		}
	}
	return nil
}

// sendUntil lets each client send at a fixed rate until await returns, and waits for all responses.
func sendUntil(senders [clientKinds]sender, await func()) (failed failures) {
	sending, stop := context.WithCancel(context.Background())
	var mu sync.Mutex
	var running sync.WaitGroup
	for i, send := range senders {
		running.Go(func() {
			for tick := time.Tick(requestInterval); sending.Err() == nil; <-tick {
				running.Go(func() {
					ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
					defer cancel()
					if send(ctx) != nil {
						mu.Lock()
						defer mu.Unlock()
						failed[i]++
					}
				})
			}
		})
		time.Sleep(requestInterval / clientKinds)
	}
	await()
	stop()
	running.Wait()
	return failed
}

func httpSender(c *http.Client, method string) sender {
	return func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, method, "http://"+webService+"/", strings.NewReader("x"))
		if err != nil {
			return err
		}
		resp, err := c.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return errors.New(resp.Status)
		}
		return nil
	}
}

func grpcSender(conn *grpc.ClientConn) sender {
	client := healthpb.NewHealthClient(conn)
	return func(ctx context.Context) error {
		_, err := client.Check(ctx, &healthpb.HealthCheckRequest{})
		return err
	}
}
