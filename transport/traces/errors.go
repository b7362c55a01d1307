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

// errorPause is the minimum time between two logged errors. If a collector is gone, every export fails.
const errorPause = time.Minute

// SetErrors makes log receive the errors of exports, at most one a minute, and errors about OpenTelemetry's variables
// if it is called before New. It applies to the whole process, because OpenTelemetry has only one handler for all
// exporters. A second call replaces the first one.
func SetErrors(log *slog.Logger) {
	otel.SetLogger(logr.New(sink{log}))
	var last atomic.Int64 // Unix nanoseconds
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		now, was := time.Now().UnixNano(), last.Load()
		if errors.Is(err, context.Canceled) || now-was < int64(errorPause) || !last.CompareAndSwap(was, now) {
			return
		}
		log.Warn("cannot export traces or metrics", "err", withoutAnswer(err))
	}))
}

// withoutAnswer returns the text of err without the answer of a collector that has refused something. The answer may
// quote the credentials that the collector received.
func withoutAnswer(err error) string {
	text, _, _ := strings.Cut(err.Error(), " (body: ")
	if code := status.Code(err); code != codes.Unavailable && code != codes.DeadlineExceeded { // gRPC itself returns these two codes, with the reason in the text
		text, _, _ = strings.Cut(text, " desc = ")
	}
	return text
}

// A sink receives OpenTelemetry's own log. It drops the values of log lines, because those of variables may contain
// credentials.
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
