package settle

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/httpstatus"
	"github.com/noriahq/noria/internal/ratelog"
)

// A request outlives its client only while a limit that counts failures needs its status, and within bounds.
func TestDetach(t *testing.T) {
	const second, never = time.Second, time.Hour
	for name, c := range map[string]struct {
		count                           string
		others                          int64
		leaves, responds, timeout, ends time.Duration
	}{
		"status after the disconnect":   {"401", 0, second, 5 * second, never, 5 * second},
		"status before the disconnect":  {"401", 0, 5 * second, second, never, 5 * second},
		"no status":                     {"401", 0, second, never, never, second + statusWait},
		"deadline":                      {"401", 0, never, never, second, second},
		"deadline after the disconnect": {"401", 0, second, never, 5 * second, 5 * second},
		"too many":                      {"401", maxDetached, second, never, never, second},
		"successes count":               {"2xx", 0, second, never, never, second},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := New(partitionedLimiter{}.Settle, ratelog.New(slog.New(slog.DiscardHandler)))
			s.detached.Store(c.others)
			count, err := httpstatus.Parse(c.count)
			if err != nil {
				t.Fatal(err)
			}
			var l verdict.Limit
			l.Charged, l.Count, l.Request.Cost = true, &count, 1
			var a Attempt
			a.Begin(s, []verdict.Limit{l})
			client, leave := context.WithTimeout(t.Context(), c.timeout)
			defer time.AfterFunc(c.leaves, leave).Stop()
			ctx, stop := a.Detach(client)
			defer stop()
			defer time.AfterFunc(c.responds, func() { a.Respond(ctx, 200) }).Stop()
			began := time.Now()
			<-ctx.Done()
			synctest.Wait()
			if took := time.Since(began); took != c.ends || errors.Is(ctx.Err(), context.DeadlineExceeded) != (took == c.timeout) {
				t.Errorf("%s: %v after %v, want the end after %v", name, ctx.Err(), took, c.ends)
			}
			if n := s.detached.Load(); n != c.others {
				t.Errorf("%s: %d requests are detached, want %d", name, n, c.others)
			}
		})
	}
}
