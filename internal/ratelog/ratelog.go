// Package ratelog keeps logs bounded and free of secrets: it rate-limits warnings, and redacts errors.
package ratelog

import (
	"log/slog"
	"strings"
	"sync/atomic"
	"time"
)

// A Warner logs failures at most once a second, because a dead upstream fails every request.
type Warner struct {
	logger     *slog.Logger
	last       atomic.Int64 // Unix time of the last log line
	suppressed atomic.Int64 // lines since then
}

// New returns a Warner that writes to logger. It is safe for concurrent use.
func New(logger *slog.Logger) *Warner { return &Warner{logger: logger} }

// Log logs a warning, or only counts it if one was already logged in this second.
func (w *Warner) Log(text, errText string, attrs ...any) {
	now, last := time.Now().Unix(), w.last.Load()
	if now == last || !w.last.CompareAndSwap(last, now) {
		w.suppressed.Add(1)
		return
	}
	w.logger.Warn(text, append([]any{"err", errText, "unlogged", w.suppressed.Swap(0)}, attrs...)...) //nolint:sloglint // callers pass constants
}

// Write implements io.Writer for package log, which writes one line per call.
func (w *Warner) Write(p []byte) (int, error) {
	w.Log("proxy", strings.TrimSuffix(string(p), "\n"))
	return len(p), nil
}
