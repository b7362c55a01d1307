package traces

import (
	"context"
	"errors"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc/stats"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/protocol"
)

// Hop returns the value for cluster.Config.Trace, or nil if tracing is off. Each forwarded request
// gets a "forward check" span with both node names and the hop number.
func (s *Sender) Hop() func(ctx context.Context, h cluster.Hop) func(protocol.ResponseStatus, error) {
	if !s.spansOn() {
		return nil
	}
	return s.hop
}

func (s *Sender) hop(ctx context.Context, h cluster.Hop) func(protocol.ResponseStatus, error) {
	if h.Op == protocol.OpLend {
		return nil // it serves many requests, and runs in the background
	}
	name := "forward " + h.Op.String()
	if h.Op == protocol.OpTake {
		name = "forward check"
	}
	_, span := s.tracer.Start(ctx, name, trace.WithSpanKind(trace.SpanKindClient))
	if !span.IsRecording() {
		span.End()
		return nil
	}
	span.SetAttributes(
		attribute.String("noria.node", s.node),
		attribute.String("noria.peer", string(h.Peer)),
		attribute.Int("noria.hop", h.Number),
		attribute.Int("noria.checks", h.Checks),
		attribute.Int("noria.partition", int(h.Partition)),
	)
	return func(a protocol.ResponseStatus, err error) {
		if err != nil {
			span.SetAttributes(attribute.String("error.type", errorType(err)))
			span.SetStatus(codes.Error, errorType(err))
		} else {
			span.SetAttributes(attribute.String("noria.answer", a.String()))
		}
		span.End()
	}
}

// errorType returns a low-cardinality label for a peer error.
func errorType(err error) string {
	switch {
	case errors.Is(err, context.Canceled):
		return "canceled"
	case errors.Is(err, context.DeadlineExceeded):
		return "deadline"
	case errors.Is(err, protocol.ErrPeerSilent):
		return "silent"
	case errors.Is(err, protocol.ErrPeerBusy):
		return "busy"
	case errors.Is(err, protocol.ErrPeerRefused):
		return "refused"
	case errors.Is(err, protocol.ErrPeerLost):
		return "lost"
	}
	return "other"
}

// notHealth filters out health checks, whose spans are noise.
func notHealth(i *stats.RPCTagInfo) bool {
	return !strings.HasPrefix(i.FullMethodName, "/grpc.health.")
}
