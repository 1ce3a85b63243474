package main

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// greeter is a gRPC service of one method, written by hand where a real one would
// come from a .proto file.
type greeter struct{ name string }

var greeterService = grpc.ServiceDesc{
	ServiceName: "Greeter", HandlerType: (*any)(nil),
	Methods: []grpc.MethodDesc{{MethodName: "Greet", Handler: func(s any, _ context.Context, read func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		return wrapperspb.String("hello from " + s.(greeter).name), read(&emptypb.Empty{})
	}}},
}

func greet(ctx context.Context, conn *grpc.ClientConn) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute) // every call needs a deadline
	defer cancel()
	var answer wrapperspb.StringValue
	err := conn.Invoke(ctx, "/Greeter/Greet", &emptypb.Empty{}, &answer)
	return answer.GetValue(), err
}
