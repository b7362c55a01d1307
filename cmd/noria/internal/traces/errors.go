package traces

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/otel"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// errorLogInterval throttles logging, since every export fails during a collector outage.
const errorLogInterval = time.Minute

// SetErrors logs export errors, at most once per minute, and configuration errors if called before
// New. It replaces OpenTelemetry's process-wide handler.
func SetErrors(log *slog.Logger) {
	otel.SetLogger(logr.New(sink{log}))
	var last atomic.Int64 // Unix nanoseconds
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		now, was := time.Now().UnixNano(), last.Load()
		if errors.Is(err, context.Canceled) || now-was < int64(errorLogInterval) || !last.CompareAndSwap(was, now) {
			return
		}
		log.Warn("cannot export traces or metrics", "err", withoutResponse(err))
	}))
}

// withoutResponse strips a collector's response from err, since it may quote credentials.
func withoutResponse(err error) string {
	text, _, _ := strings.Cut(err.Error(), " (body: ")
	// gRPC itself returns these two codes, with the reason in the text
	if code := status.Code(err); code != codes.Unavailable && code != codes.DeadlineExceeded {
		text, _, _ = strings.Cut(text, " desc = ")
	}
	return text
}

// A sink receives OpenTelemetry's own log. It drops values, which may contain credentials.
type sink struct{ to *slog.Logger }

// Init implements logr.LogSink.
func (sink) Init(logr.RuntimeInfo) {}

// Enabled implements logr.LogSink.
func (sink) Enabled(int) bool { return false }

// Info implements logr.LogSink.
func (sink) Info(int, string, ...any) {}

// Error implements logr.LogSink.
func (s sink) Error(_ error, text string, _ ...any) {
	s.to.Warn("OpenTelemetry warning", "what", text)
}

// WithValues implements logr.LogSink.
func (s sink) WithValues(...any) logr.LogSink { return s }

// WithName implements logr.LogSink.
func (s sink) WithName(string) logr.LogSink { return s }
