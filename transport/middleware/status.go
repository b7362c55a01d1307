package middleware

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/settle"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/httpstatus"
)

// ByStatus returns limits that count only responses with a status in counted, such as "401, 403". A
// status in cleared, such as "2xx" or "" for none, resets the key's count and ban history. ByStatus
// sets Count and Clear in each Met (a limit that applies to the request), and panics if an argument
// is not valid.
//
// Only the request that checks the password may clear, or an attacker resets the count by loading
// any page. Wrap that handler, not the router, which may accept other spellings of its path. HTTP
// logs a warning if a GET without an Authorization header clears.
//
// HTTP reserves the cost before the handler runs, and settles it before the status is sent.
// Requests wait for up to Config.MaxHold while others have reserved the rest. A panic counts as
// 500. Unless 200 is counted, a disconnect cancels the handler's context only once the status is
// written, or after 30 s.
//
// The handler must write its status to the ResponseWriter that it gets, so with gin or echo, wrap
// an http.Handler and pass the result to gin.WrapH or echo.WrapHandler. If it writes nothing, the
// status is 200 only if the writer comes directly from net/http. Otherwise the request counts, and
// a warning is logged.
func ByStatus(limits HTTPLimits, counted, cleared string) HTTPLimits {
	count, reset := parseStatuses(counted), parseStatuses(cleared)
	if limits == nil || count.IsZero() || !count.Intersect(reset).IsZero() {
		panic(fmt.Errorf("%w: ByStatus counts %q and clears %q; expected limits, a status to count, and no status in both lists",
			ErrConfig, counted, cleared))
	}
	return func(r *http.Request) ([]Met, error) {
		met, err := limits(r)
		met = slices.Clone(met) // limits may share its result between requests
		for i := range met {
			met[i].Count, met[i].Clear = &count, &reset
		}
		return met, err
	}
}

func parseStatuses(list string) httpstatus.Set {
	set, err := httpstatus.Parse(strings.Fields(strings.ReplaceAll(list, ",", " "))...)
	if err != nil {
		panic(fmt.Errorf("%w: ByStatus: %w", ErrConfig, err))
	}
	return set
}

// checkReservations returns an error if a limit needs reservations that g cannot make.
func (g *guard) checkReservations(met []Met) error {
	for i := range met {
		var fix string
		switch m := &met[i]; {
		case m.Count == nil && m.Clear == nil:
			if m.Request.Limit.Window == bucket.Concurrency && g.settler == nil {
				return fmt.Errorf("%w: concurrency limit %q requires a server-side middleware and a Checker with a Settle method", ErrConfig, m.Name)
			}
			continue
		case m.Count == nil:
			fix = "a status in Met.Count"
		case g.settler == nil || !g.isHTTP:
			fix = "middleware.HTTP and a Checker with a Settle method; elsewhere, use Limiter.TryOutcome"
		case m.Request.Limit.Queue > 0 || m.Request.Limit.Window == bucket.Concurrency:
			fix = "a rate, quota or window without a queue"
		default:
			continue
		}
		return fmt.Errorf("%w: limit %q counts by response status, which requires %s", ErrConfig, met[i].Name, fix)
	}
	return nil
}

// A reserver is the verdict.Reserver of a request that counts by status, or holds slots.
type reserver struct {
	*settle.Settler
	verdict *verdict.Verdict
}

// Plan implements verdict.Reserver. It prepares the reservations before a check.
func (r reserver) Plan() {
	id := rand.Text()
	for i := range r.verdict.Limits {
		if l := &r.verdict.Limits[i]; l.CountsByStatus() {
			l.Request.Reserve, l.Request.ID = settle.SpendLifetime, id
		} else if l.Unit == verdict.Slots {
			l.Request.Reserve, l.Request.ID = settle.SlotLifetime, id
		}
	}
}
