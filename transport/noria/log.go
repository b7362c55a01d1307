package noria

import (
	"context"
	"log/slog"
	"sync/atomic"
)

// A warningLog is a slog.Handler that passes on records at or above a minimum level. It also keeps the last warning,
// which explains why a node does not get ready.
type warningLog struct {
	slog.Handler
	least slog.Level
	said  *atomic.Pointer[string]
}

// newLog returns a warningLog that passes records on to l. If l is nil, it passes warnings and errors on to the
// default logger.
func newLog(l *slog.Logger) *warningLog {
	r := &warningLog{said: new(atomic.Pointer[string])}
	if l == nil {
		l, r.least = slog.Default(), slog.LevelWarn
	} else {
		r.least = slog.LevelDebug - 100 // l decides
	}
	r.Handler = l.Handler()
	return r
}

// logger returns a logger whose warnings r keeps.
func (r *warningLog) logger() *slog.Logger { return slog.New(r) }

// last returns the last warning as the end of an error text, or "" if there was none.
func (r *warningLog) last() string {
	if said := r.said.Load(); said != nil {
		return ": " + *said
	}
	return ""
}

// Enabled implements slog.Handler.
func (r *warningLog) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn || level >= r.least && r.Handler.Enabled(ctx, level)
}

// Handle implements slog.Handler.
func (r *warningLog) Handle(ctx context.Context, record slog.Record) error {
	if record.Level >= slog.LevelWarn {
		said := record.Message
		record.Attrs(func(a slog.Attr) bool {
			if a.Key == "err" {
				said = a.Value.String()
			}
			return a.Key != "err"
		})
		r.said.Store(&said)
	}
	if !r.Handler.Enabled(ctx, record.Level) {
		return nil
	}
	return r.Handler.Handle(ctx, record)
}

// WithAttrs implements slog.Handler.
func (r *warningLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &warningLog{r.Handler.WithAttrs(attrs), r.least, r.said}
}

// WithGroup implements slog.Handler.
func (r *warningLog) WithGroup(name string) slog.Handler {
	return &warningLog{r.Handler.WithGroup(name), r.least, r.said}
}
