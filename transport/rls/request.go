package rls

import (
	"context"
	"fmt"
	"unicode/utf8"

	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/noriahq/noria/transport"
)

// Register adds s to g. Call it before g serves.
func (s *Service) Register(g grpc.ServiceRegistrar) {
	service := ratelimitpb.RateLimitService_ServiceDesc
	method := service.Methods[0]
	service.Methods = []grpc.MethodDesc{{
		MethodName: method.MethodName,
		Handler: func(server any, ctx context.Context, receive func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
			return method.Handler(server, ctx, func(m any) error { return s.readRequest(receive, m.(proto.Message)) }, intercept)
		},
	}}
	g.RegisterService(&service, s)
}

// readRequest receives a request into m. Envoy copies the bytes of a header into a descriptor, even if they are not UTF-8.
// The generated code refuses such a request, so a client could evade its limits with one byte.
func (s *Service) readRequest(receive func(any) error, m proto.Message) error {
	var raw emptypb.Empty // keeps all fields as unknown ones
	if err := receive(&raw); err != nil {
		switch status.Code(err) {
		case codes.Canceled:
		case codes.ResourceExhausted:
			s.unjudged.CountUnjudged("too-large", fmt.Errorf("%w: %s; send fewer or shorter descriptors", transport.ErrTooLarge, status.Convert(err).Message()))
		default:
			s.unjudged.CountUnjudged("unreadable", errUnreadable)
		}
		return err
	}
	wire := raw.ProtoReflect().GetUnknown()
	if proto.Unmarshal(wire, m) == nil || proto.Unmarshal(escapeFields(wire, m.ProtoReflect().Descriptor()), m) == nil {
		return nil
	}
	return transport.GRPC(s.countError("unreadable", errUnreadable))
}

// errUnreadable is the error for a request that cannot be decoded. It omits the reason, which may quote the request.
var errUnreadable = fmt.Errorf("%w: expected an envoy.service.ratelimit.v3 RateLimitRequest", transport.ErrRequest)

// escapeFields returns wire, a message of the given type, with escapeBytes applied to all its strings. Malformed parts stay as
// they are.
func escapeFields(wire []byte, of protoreflect.MessageDescriptor) (out []byte) {
	for len(wire) > 0 {
		number, kind, length := protowire.ConsumeField(wire)
		if length < 0 {
			break
		}
		field := of.Fields().ByNumber(number)
		if field == nil || kind != protowire.BytesType {
			out, wire = append(out, wire[:length]...), wire[length:]
			continue
		}
		_, _, tag := protowire.ConsumeTag(wire)
		value, _ := protowire.ConsumeBytes(wire[tag:])
		if inner := field.Message(); inner != nil {
			value = escapeFields(value, inner)
		} else {
			value = escapeBytes(value)
		}
		out, wire = protowire.AppendBytes(append(out, wire[:tag]...), value), wire[length:]
	}
	return append(out, wire...)
}

// escapeBytes returns text as valid UTF-8. Each invalid byte becomes a character for private use of its own, so that values
// that differ in such a byte have different buckets.
func escapeBytes(text []byte) []byte {
	if utf8.Valid(text) {
		return text
	}
	const private = 0xF0000
	out := make([]byte, 0, 2*len(text))
	for len(text) > 0 {
		r, size := utf8.DecodeRune(text)
		if r == utf8.RuneError && size == 1 {
			r = private + rune(text[0])
		}
		out, text = utf8.AppendRune(out, r), text[size:]
	}
	return out
}
