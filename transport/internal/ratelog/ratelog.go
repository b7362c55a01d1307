// Package ratelog rate-limits warnings.
package ratelog

import (
	"log/slog"
	"strings"
	"sync/atomic"
	"time"
)

// A Warner logs failures at most once a second, because a dead upstream fails every request.
type Warner struct {
	logger *slog.Logger
	last   atomic.Int64 // Unix time of the last log line
	quiet  atomic.Int64 // number of lines that were left out since then
}

// New returns a Warner that writes to logger. It is safe for concurrent use.
func New(logger *slog.Logger) *Warner { return &Warner{logger: logger} }

// Log logs a warning with the given message, error text and key-value pairs. If it has already logged in this second, it only
// counts the failure.
func (w *Warner) Log(text, wrong string, at ...any) {
	now, last := time.Now().Unix(), w.last.Load()
	if now == last || !w.last.CompareAndSwap(last, now) {
		w.quiet.Add(1)
		return
	}
	w.logger.Warn(text, append([]any{"err", wrong, "unlogged", w.quiet.Swap(0)}, at...)...) //nolint:sloglint // callers pass constants
}

// Write implements io.Writer for the log of the standard library, which writes one line at a time.
func (w *Warner) Write(p []byte) (int, error) {
	w.Log("proxy", strings.TrimSuffix(string(p), "\n"))
	return len(p), nil
}
