package metrics_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/transport/metrics"
)

// A way is the entry point, such as a protocol, through which a request arrived. Unchecked requests
// failed before any limit was checked.

// These errors do not blame the client, and similar earlier errors do not suppress them.
func TestHintsForOperators(t *testing.T) {
	for want, err := range map[string]error{
		"lift bans": fmt.Errorf("%w: %w", bucket.ErrFull, bucket.ErrBansFull),
	} {
		var log strings.Builder
		d := metrics.NewDecisions("a")
		d.LogErrorsTo(slog.New(slog.NewTextHandler(&log, nil)))
		count := d.ErrorCounter("http", scripted{})
		count(bucket.ErrFull)
		count(err)
		if !strings.Contains(log.String(), `hint="`+want) {
			t.Errorf("the log has %s, want the hint %q", log.String(), want)
		}
	}
}

// Keys and cancellations are never logged.
func TestFirstErrorsAreLogged(t *testing.T) {
	var log strings.Builder
	d := metrics.NewDecisions("a")
	d.LogErrorsTo(slog.New(slog.NewTextHandler(&log, nil)))
	redis := d.Limiter("redis", scripted{}, nil)
	for range 3 {
		_, _ = redis.Check(context.Background(), bucket.Request{Key: "fails"})
		redis.CountUnchecked("unknown-script", failure.ErrUnsupported)
		redis.CountUnchecked("unknown-command", failure.ErrUnsupported)
		count := d.ErrorCounter("http", scripted{})
		count(context.Canceled)
		count(fmt.Errorf("%w: key %q", bucket.ErrConflict, "ann@example.org"))
	}
	lines := strings.Split(strings.TrimSpace(log.String()), "\n")
	want := []string{
		"way=redis kind=not-ready", "way=redis kind=unknown-script", "way=redis kind=unknown-command", "way=http kind=conflict",
	}
	if len(lines) != len(want) || strings.Contains(log.String(), "ann@") {
		t.Fatalf("the log has\n%s\nwant %d lines without a key", log.String(), len(want))
	}
	for i, line := range lines {
		if !strings.Contains(line, want[i]) || !strings.Contains(line, "hint=") {
			t.Errorf("line %d is %s, want %s and a hint", i+1, line, want[i])
		}
	}
}

func TestHintMentionsAdmissionOnlyIfClientCanFailOpen(t *testing.T) {
	for way, want := range map[string]int{"gateway": 0, "auth": 1, "rls": 1, "redis": 2} {
		var log strings.Builder
		d := metrics.NewDecisions("a")
		d.LogErrorsTo(slog.New(slog.NewTextHandler(&log, nil)))
		count := d.ErrorCounter(way, scripted{})
		count(bucket.ErrBansFull)
		count(bucket.ErrFull)
		if strings.Count(log.String(), "may have admitted") != want || strings.Count(log.String(), "--max-keys") != 2 {
			t.Errorf("the log has %s, want %d warnings, and the bound in each line", &log, want)
		}
	}
}
