package tenant

import (
	"bytes"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// HTTP/2 interleaves requests, so many large ones could exceed maxInboundBytes before any is complete, and lose their
// connection. Instead, a request that will not fit is rejected as soon as its length prefix arrives.
//
// gRPC has no hook at that moment. So the connection overwrites the start of such a request with a one-byte stub. The
// codec marks the stub's message, and the interceptors return "too many requests", which ends the stream. The stub is
// not a valid message, so no real request is mistaken for it.

// maxReservedBytes limits the full lengths of the large requests that are arriving. The rest of maxInboundBytes is for
// small requests, and for what the refused ones have sent.
const maxReservedBytes = maxInboundBytes - maxInboundBytes/8

// stub is a whole gRPC message: no compression, a length of one, and a field with the forbidden number 0.
var stub = [...]byte{0, 0, 0, 0, 1, 0}

// sizeByte is the byte of a request's head that counts its length in units of 64 KiB. The bytes before it are zero in
// each request that gRPC would accept, as in the stub. So the decision needs no later byte, and changes no earlier one.
const sizeByte = 2

// reserve reserves memory for a request whose header has arrived up to sizeByte, or marks it for rejection.
func (c *countingConn) reserve(r *partialRequest) {
	if r.head[sizeByte] == 0 || !bytes.Equal(r.head[:sizeByte], stub[:sizeByte]) {
		return
	}
	size := (int64(r.head[sizeByte]) + 1) << 16
	if c.reserved.TryAcquire(size, maxReservedBytes) {
		r.reserved = size
	} else {
		r.overwrite = stub[sizeByte:]
	}
}

// release frees what is counted for a request that is complete, or whose stream has ended.
func (c *countingConn) release(r *partialRequest) {
	c.count(r, -r.bytes)
	if r.reserved > 0 {
		c.reserved.Release(r.reserved)
		r.reserved = 0
	}
}

// rejectionMarker is an unknown field. No other request has one, since the codec drops them.
var rejectionMarker = protoreflect.RawFields(protowire.AppendVarint(protowire.AppendTag(nil, protowire.MaxValidNumber, protowire.VarintType), 1))

func isStub(data mem.Buffer) bool { return bytes.Equal(data.ReadOnlyData(), stub[len(stub)-1:]) }

// wasRejectedEarly reports whether a message stands for a request that was refused as it arrived.
func wasRejectedEarly(message any) bool {
	m, ok := message.(proto.Message)
	return ok && len(m.ProtoReflect().GetUnknown()) > 0
}

// streamRegistrar registers each method as a client stream, with the Namespace's interceptors. That changes nothing on
// the wire. gRPC must pass on a stream's message when it arrives. For other calls it may read on, and would then fail
// on the bytes behind a stub.
type streamRegistrar struct{ ns *Namespace }

func (r streamRegistrar) RegisterService(desc *grpc.ServiceDesc, service any) {
	streamed := *desc
	streamed.Methods, streamed.Streams = nil, nil
	add := func(name string, serverStreams bool, handler grpc.StreamHandler) {
		streamed.Streams = append(streamed.Streams, grpc.StreamDesc{StreamName: name, Handler: handler, ClientStreams: true, ServerStreams: serverStreams})
	}
	for _, m := range desc.Methods {
		add(m.MethodName, false, func(srv any, s grpc.ServerStream) error {
			resp, err := m.Handler(srv, s.Context(), s.RecvMsg, r.ns.interceptUnary)
			if err != nil {
				return err
			}
			return s.SendMsg(resp)
		})
	}
	for _, m := range desc.Streams {
		info := &grpc.StreamServerInfo{FullMethod: "/" + desc.ServiceName + "/" + m.StreamName, IsClientStream: m.ClientStreams, IsServerStream: m.ServerStreams}
		counted := func(srv any, s grpc.ServerStream) error {
			return r.ns.memory.streams.Intercept(srv, s, info, m.Handler)
		}
		add(m.StreamName, m.ServerStreams, func(srv any, s grpc.ServerStream) error { return r.ns.interceptStream(srv, s, info, counted) })
	}
	r.ns.server.RegisterService(&streamed, service)
}
