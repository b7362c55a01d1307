package cluster_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
)

// An undecided check is rejected because no holder confirmed it in time, not because of its limit.
// A node that knows it has no quorum denies by its on_lost rule instead.

// startLogged starts three nodes. lines searches a's log.
func startLogged(t *testing.T) (c *clustertest.Cluster, lines func(text string) []string) {
	var log syncBuffer
	c = clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
		if c.Name == "a" {
			c.Logger = slog.New(slog.NewTextHandler(&log, nil))
		}
	}}, "a", "b", "c")
	return c, func(text string) (found []string) {
		for line := range strings.Lines(log.String()) {
			if strings.Contains(line, text) {
				found = append(found, line)
			}
		}
		return found
	}
}

// One line names all silent holders, and another marks the end.
func TestShortOutageIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lines := startLogged(t)
		r := bucket.Request{Key: c.KeyAt("b", "k"), Limit: bucket.MustParseLimit("10/d"), Cost: 1, OnLost: bucket.Deny}
		c.Freeze("b")
		c.Freeze("c")
		if d, err := c.Node("a").Check(t.Context(), r); err != nil || d.Allowed || d.Undecided {
			t.Fatalf("%+v, %v, want a denial by on_lost", d, err)
		}
		time.Sleep(time.Millisecond)
		if got := lines("quorum lost"); len(got) != 1 || !strings.Contains(got[0], `silent="[b c]"`) {
			t.Errorf("at the first rejection the log has %q, want one line with b and c", got)
		}
		time.Sleep(time.Second)
		c.Thaw("b")
		c.Thaw("c")
		time.Sleep(15 * time.Second)
		for text, want := range map[string]int{"quorum lost": 1, "quorum restored": 1, "undecided": 0} {
			if got := lines(text); len(got) != want {
				t.Errorf("the log has %q, want %d lines with %q", got, want, text)
			}
		}
	})
}

// The log counts all undecided requests in one line every 10 s at most, and names their silent holder.
func TestUndecidedRequestsAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lines := startLogged(t)
		r := bucket.Request{Key: c.KeyAt("c", "k"), Limit: bucket.MustParseLimit("10/d"), Cost: 1, OnLost: bucket.Deny}
		reject := func(times int) {
			c.Freeze("c")
			defer c.Thaw("c")
			for range times {
				ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
				d, err := c.Node("a").Check(ctx, r)
				cancel()
				if err != nil || !d.Undecided {
					t.Fatalf("%+v, %v, want it undecided", d, err)
				}
			}
		}
		reject(1)
		time.Sleep(2 * time.Second)
		reject(3)
		time.Sleep(2 * time.Second)
		if got := lines("undecided"); len(got) != 1 || !strings.Contains(got[0], "request_count=1 silent=[c]") {
			t.Errorf("the log has %q, want one line with 1 request and c", got)
		}
		time.Sleep(30 * time.Second)
		if got := lines("undecided"); len(got) != 2 || !strings.Contains(got[1], "request_count=3 silent=[c]") {
			t.Errorf("the log has %q, want a second line with 3 requests and c", got)
		}
	})
}
