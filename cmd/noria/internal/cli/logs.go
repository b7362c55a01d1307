package cli

import (
	"errors"
	"io"
	"log/slog"
	"math"
	"strings"

	"github.com/noriahq/noria/internal/ratelog"
)

// Logging has the settings of a node's log.
type Logging struct {
	level  slog.Level
	Format string // json or text
}

// AddLogging defines the flags of l.
func AddLogging(s Section, l *Logging, byDefault, format string) {
	s.Add("log-level", "level", "minimum log `LEVEL`: debug, info, warn or error", Of(&l.level, "level", byDefault, parseLevel))
	s.Add("log-format", "format", "log `FORMAT`: text or json (one object per line, durations in milliseconds)",
		Of(&l.Format, "format", format, Choice("json", "text")))
}

func parseLevel(s string) (slog.Level, error) {
	word, err := Choice("debug", "info", "warn", "error")(s)
	if err != nil {
		return 0, err
	}
	var l slog.Level
	if err := l.UnmarshalText([]byte(strings.ToUpper(word))); err != nil {
		return 0, errors.New("expected debug, info, warn or error")
	}
	return l, nil
}

// Logger returns a logger to w.
func (l Logging) Logger(w io.Writer) *slog.Logger {
	o := &slog.HandlerOptions{Level: l.level, ReplaceAttr: redactErrors}
	if l.Format == "text" {
		return slog.New(slog.NewTextHandler(w, o))
	}
	o.ReplaceAttr = func(groups []string, a slog.Attr) slog.Attr { return withUnit(redactErrors(groups, a)) }
	return slog.New(slog.NewJSONHandler(w, o))
}

// withUnit converts durations to milliseconds under a _ms key, because JSON would show unitless
// nanoseconds.
func withUnit(a slog.Attr) slog.Attr {
	if a.Value.Kind() != slog.KindDuration {
		return a
	}
	return slog.Float64(a.Key+"_ms", math.Round(float64(a.Value.Duration())/1e3)/1e3)
}

func redactErrors(_ []string, a slog.Attr) slog.Attr {
	if a.Value.Kind() == slog.KindString && a.Key == "err" {
		return slog.String(a.Key, ratelog.Redact(a.Value.String()))
	}
	if a.Value.Kind() == slog.KindAny {
		if err, ok := a.Value.Any().(error); ok {
			return slog.String(a.Key, ratelog.Redact(err.Error()))
		}
	}
	return a
}
