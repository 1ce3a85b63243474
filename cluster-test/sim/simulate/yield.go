//go:build linux && amd64

package main

import (
	"context"
	"runtime"
	_ "unsafe" // for linkname

	"google.golang.org/grpc"
)

//go:linkname addGlobalDialOptions google.golang.org/grpc/internal.AddGlobalDialOptions
var addGlobalDialOptions any

// After a write has failed, gRPC repeats a call without a pause until the connection's reader has noticed that too.
// Nothing is preempted here, so the reader would never run. Each try asks for credentials, and gives way there.
func init() {
	addGlobalDialOptions.(func(...grpc.DialOption))(grpc.WithPerRPCCredentials(new(yielder)))
}

// A yielder is empty credentials that let other goroutines run now and then.
type yielder struct{ tries int }

func (y *yielder) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	y.tries++
	if y.tries%1000 == 0 {
		runtime.Gosched()
	}
	return nil, nil
}

func (*yielder) RequireTransportSecurity() bool { return false }
