package tenant

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/quorate/quorate/internal/space"
)

// noSpaceTrailer carries the cause of a "no space" error, because etcd's clients recognise that error only by its exact
// text. Its values are a wire format.
const noSpaceTrailer = "quorate-full"

func noSpaceCauses() map[string]error {
	return map[string]error{"quota": space.ErrQuotaFull, "disk": space.ErrDiskFull}
}

func setNoSpaceTrailer(ctx context.Context, err error) {
	for name, cause := range noSpaceCauses() {
		if space.Cause(err) == cause {
			_ = grpc.SetTrailer(ctx, metadata.Pairs(noSpaceTrailer, name)) // best effort
		}
	}
}

// NameRefusals makes the recipes' errors for lack of space say whether a quota or a disk is full. They
// wrap etcd's own error. A program's own calls on that client get etcd's error itself.
func NameRefusals() grpc.DialOption { return nameRefusals(space.WantsCause) }

func nameRefusals(wanted func(context.Context) bool) grpc.DialOption {
	return grpc.WithChainUnaryInterceptor(func(
		ctx context.Context, method string, in, out any, cc *grpc.ClientConn, next grpc.UnaryInvoker, o ...grpc.CallOption,
	) error {
		if !wanted(ctx) {
			return next(ctx, method, in, out, cc, o...)
		}
		var trailer metadata.MD
		err := next(ctx, method, in, out, cc, append(o[:len(o):len(o)], grpc.Trailer(&trailer))...)
		if name := trailer[noSpaceTrailer]; errors.Is(err, rpctypes.ErrGRPCNoSpace) && len(name) == 1 && noSpaceCauses()[name[0]] != nil {
			return noSpaceError{noSpaceCauses()[name[0]]}
		}
		return err
	})
}

// A noSpaceError is one of the refusals of package space, with the gRPC status of etcd's error.
type noSpaceError struct{ cause error }

func (e noSpaceError) Error() string   { return e.cause.Error() }
func (e noSpaceError) Unwrap() []error { return []error{e.cause, rpctypes.ErrGRPCNoSpace} }
