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

	"github.com/noriahq/noria/internal/failure"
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

// readRequest receives m, tolerating invalid UTF-8. Envoy copies raw header bytes into descriptors,
// and the generated code would reject them, letting a client evade its limits.
func (s *Service) readRequest(receive func(any) error, m proto.Message) error {
	var raw emptypb.Empty // keeps all fields as unknown ones
	if err := receive(&raw); err != nil {
		switch status.Code(err) {
		case codes.Canceled:
		case codes.ResourceExhausted:
			s.meter.CountUnchecked("too-large", fmt.Errorf("%w: %s; send fewer or shorter descriptors",
				failure.ErrTooLarge, status.Convert(err).Message()))
		default:
			s.meter.CountUnchecked("unreadable", errUnreadable)
		}
		return err
	}
	wire := raw.ProtoReflect().GetUnknown()
	if proto.Unmarshal(wire, m) == nil || proto.Unmarshal(escapeFields(wire, m.ProtoReflect().Descriptor()), m) == nil {
		return nil
	}
	return failure.GRPC(s.countError("unreadable", errUnreadable))
}

// errUnreadable omits the decoder's error, which may quote the request.
var errUnreadable = fmt.Errorf("%w: expected an envoy.service.ratelimit.v3 RateLimitRequest", failure.ErrRequest)

// escapeFields returns wire, a message of the given type, with escapeBytes applied to all its
// strings. Malformed parts stay as they are.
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

// escapeBytes maps each invalid UTF-8 byte to its own private-use character, so distinct values
// keep distinct buckets.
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
