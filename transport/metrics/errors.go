package metrics

import (
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"

	"google.golang.org/grpc/codes"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/failure"
)

// LogErrorsTo logs the first check error of each entry point and kind.
func (d *Decisions) LogErrorsTo(log *slog.Logger) { d.log.Store(log) }

// ErrorCounter returns a function that counts requests that fail before reaching l. The arguments
// are as for Limiter with ad-hoc limits.
func (d *Decisions) ErrorCounter(name string, l Limiter) func(error) {
	return d.getOrAddEntry(name, l, nil).countError
}

func (w *entryPoint) countError(err error) {
	if errors.Is(err, bucket.ErrConflict) {
		err = errConflict
	}
	w.CountUnchecked(capability.KindOf(err), err)
}

// errConflict replaces the limiter's error, which contains the key.
var errConflict = fmt.Errorf("%w: one call has too many checks, or two limits for one key; give each limit a key of its own",
	bucket.ErrConflict)

// CountUnchecked counts a request that failed without a decision. It logs the first of each kind, so
// kind must have low cardinality.
func (w *entryPoint) CountUnchecked(kind string, err error) {
	code := failure.Of(err).Code
	n, ok := w.failed.Load(code.String())
	if !ok {
		n, _ = w.failed.LoadOrStore(code.String(), new(atomic.Uint64))
	}
	n.(*atomic.Uint64).Add(1)

	log := w.decisions.log.Load()
	if log == nil || code == codes.Canceled {
		return
	}
	if _, seen := w.logged.LoadOrStore(kind, true); !seen {
		log.Warn("check failed without a decision", "way", w.name, "kind", kind, "err", err, "hint", hintFor(w.name, err, code))
	}
}

// hintFor suggests a fix for err.
func hintFor(entry string, err error, code codes.Code) string {
	hint := "correct the client as the error says"
	switch {
	case errors.Is(err, bucket.ErrBansFull):
		hint = "lift bans with noria limits reset, raise --max-keys, or add a limit by client.ip against invented keys"
	case errors.Is(err, bucket.ErrFull):
		hint = "raise the bound that the error names, such as --max-keys, or add nodes"
	case code == codes.Unavailable:
		hint = "send requests only to nodes that pass /readyz, and look at noria status"
	case code == codes.ResourceExhausted && !errors.Is(err, failure.ErrTooLarge):
		hint = "send fewer concurrent requests, or add nodes"
	case code == codes.DeadlineExceeded:
		hint = "give the client a longer timeout"
	case code == codes.Unauthenticated || code == codes.PermissionDenied:
		hint = "give the client a token that this node accepts"
	case code == codes.Internal:
		hint = "report this error as a bug"
	}
	isRejected := entry == "gateway" || (entry == "auth" || entry == "rls") && errors.Is(err, bucket.ErrBansFull)
	if !isRejected {
		hint += ". Its client may have admitted the request"
	}
	return hint + ". noria_check_errors_total counts further ones"
}
