package server

import (
	"bytes"
	"log"
	"log/slog"
)

// libraryLog sends the output of Go's standard logger, which some libraries use, to the node's log. It leaves out
// quoted text, because net/http quotes data from upstreams.
type libraryLog struct{ to *slog.Logger }

// takeLibraryLog sends the output of Go's standard logger to l. This affects the whole process.
func takeLibraryLog(l *slog.Logger) {
	log.SetFlags(0)
	log.SetOutput(libraryLog{l})
}

// Write implements io.Writer.
func (l libraryLog) Write(p []byte) (int, error) {
	said, _, quotes := bytes.Cut(bytes.TrimSpace(p), []byte{'"'})
	what := string(bytes.TrimSpace(said))
	if quotes {
		what += " ..."
	}
	l.to.Warn("library message", "what", what)
	return len(p), nil
}
