package metrics

import (
	"log/slog"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc/codes"

	"github.com/noriahq/noria/transport"
)

// LogErrorsTo makes d log the first request of each entry point and kind that ends with an error instead of a decision.
func (d *Decisions) LogErrorsTo(log *slog.Logger) { d.log.Store(log) }

// countError counts a request for which the limiter returned err.
func (w *way) countError(err error) {
	failure := transport.FailureOf(err)
	w.countFailure(failure.Type[strings.LastIndexByte(failure.Type, ':')+1:], failure.Code, err)
}

// CountUnjudged counts a request that the entry point answered with err before it asked the limiter. The first one of each kind
// is logged, so kind must be one of a few constants.
func (w *way) CountUnjudged(kind string, err error) {
	w.countFailure(kind, transport.FailureOf(err).Code, err)
}

func (w *way) countFailure(kind string, code codes.Code, err error) {
	n, ok := w.failed.Load(code.String())
	if !ok {
		n, _ = w.failed.LoadOrStore(code.String(), new(atomic.Uint64))
	}
	n.(*atomic.Uint64).Add(1)

	log := w.of.log.Load()
	if log == nil || code == codes.Canceled {
		return
	}
	if _, seen := w.logged.LoadOrStore(kind, true); !seen {
		log.Warn("request not judged", "way", w.name, "kind", kind, "err", err, "hint", hintFor(code))
	}
}

// hintFor returns the way out for errors with code.
func hintFor(code codes.Code) string {
	const more = ". Its client may have admitted the request. noria_check_errors_total counts further ones"
	switch code {
	case codes.Unavailable:
		return "send requests only to nodes that pass /readyz, and look at noria status" + more
	case codes.ResourceExhausted:
		return "send less at once, or add nodes" + more
	case codes.DeadlineExceeded:
		return "give the client a longer timeout" + more
	case codes.Unauthenticated, codes.PermissionDenied:
		return "give the client a token that this node accepts" + more
	case codes.Internal:
		return "report this error as a bug" + more
	}
	return "correct the client as the error says" + more
}
