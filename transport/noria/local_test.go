package noria

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
)

// Without a node, several limits are charged atomically, and tokens can be returned.
func TestLocalChecks(t *testing.T) {
	f, _ := Start(t.Context(), Config{Listen: "no port"})
	user := bucket.Request{Key: "user", Limit: bucket.MustParseLimit("1/d"), Cost: 1}
	all := bucket.Request{Key: "all", Limit: bucket.MustParseLimit("3/d"), Cost: 1}
	open, closed := user, user
	open.OnLost, closed.OnLost = bucket.Allow, bucket.Deny
	expectDeniedBy := func(index int, rs ...bucket.Request) {
		t.Helper()
		if ds, err := f.CheckAll(t.Context(), rs); err != nil || ds.DeniedBy() != index || !ds[0].Degraded {
			t.Fatalf("CheckAll = %+v, %v, expected a degraded decision with DeniedBy %d", ds, err, index)
		}
	}
	expectDeniedBy(-1, all, user)
	expectDeniedBy(1, all, user)
	expectDeniedBy(1, all, closed)
	if _, err := f.GiveBack(t.Context(), user); err != nil {
		t.Fatal(err)
	}
	expectDeniedBy(-1, all, user)
	expectDeniedBy(-1, open, all)
	expectDeniedBy(1, open, all)
	if err := f.Reset(t.Context(), "all"); err != nil {
		t.Fatal(err)
	}
	expectDeniedBy(-1, all)
}

// Failures, bans and blocks from before a join apply to the cluster, and bans outlast the node.
func TestLocalBans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = "sliding 2 per 1m ban 1h"
		ctx, log := t.Context(), slog.New(slog.DiscardHandler)
		before, after := newFleet(log), newFleet(log)
		l := Unnamed(before, limit)
		for _, key := range []string{"failed", "banned", "banned"} {
			l.TryOutcome(ctx, key, func() Outcome { return Counted })
		}
		l.Block(ctx, "blocked", time.Hour)
		paused := []string{"window 7 per 1d", "7/h", "sliding 7 per 1h"}
		for _, text := range paused {
			Unnamed(before, text).Take(ctx, text, 2)
			Unnamed(before, text).Block(ctx, text, 5*time.Second)
		}
		n := clustertest.Start(t, "a").Node("a")
		if failed := before.local.mergeInto(ctx, n); failed > 0 {
			t.Errorf("%d keys were not merged", failed)
		}
		for _, key := range []string{"failed", "banned", "blocked"} {
			r := bucket.Request{Key: key, Limit: bucket.MustParseLimit(limit)}
			merged, _ := n.Check(ctx, r)
			after.local.mirror([]bucket.Request{r}, bucket.Decisions{merged})
			for i, d := range []bucket.Decision{l.Take(ctx, key, 0), merged, Unnamed(after, limit).Take(ctx, key, 0)} {
				if d.Banned == (key == "failed") || !d.Banned && d.Remaining != 1 {
					t.Errorf("%s, stage %d: %+v", key, i, d)
				}
			}
		}
		time.Sleep(5 * time.Second)
		for _, text := range paused {
			if d, err := n.Peek(ctx, text, bucket.MustParseLimit(text)); d.Remaining != 5 {
				t.Errorf("%s after its block: %+v, %v; expected 5 left", text, d, err)
			}
		}
		after.local.emptyAt(time.Now)
		if d := Unnamed(after, limit).Take(ctx, "new", 1); d.Allowed || d.Banned {
			t.Errorf("a bucket that starts empty: %+v, expected a denial without a ban", d)
		}
	})
}

func TestErrorLogIsRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		e := errorLog{log: slog.New(slog.NewTextHandler(&out, nil))}
		for _, err := range []error{bucket.ErrBansFull, context.Canceled, bucket.ErrBansFull} {
			e.report(t.Context(), err)
			e.report(t.Context(), err)
			time.Sleep(time.Minute)
		}
		if strings.Count(out.String(), "\n") != 2 {
			t.Errorf("expected two lines:\n%s", &out)
		}
	})
}

// The last requests after a termination signal are no error.
func TestSignalIsQuiet(t *testing.T) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	self, _ := os.FindProcess(os.Getpid())
	if err := self.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	<-ctx.Done()
	var log strings.Builder
	c := newCancellation(ctx, slog.New(slog.NewTextHandler(&log, nil)))
	c.logUse()
	if log.Len() > 0 {
		t.Errorf("the log has %s", &log)
	}
	c.at = c.at.Add(-lingerTime)
	c.logUse()
	if !strings.Contains(log.String(), "level=ERROR") {
		t.Error("expected an error after a minute")
	}
}

// All versions of a program have one name.
func TestProgramName(t *testing.T) {
	for _, test := range [][3]string{
		{"example.com/shop/v2/cmd/orders", "/app", "example.com/shop/cmd/orders"},
		{"example.com/orders/v3", "/app", "example.com/orders"},
		{"example.com/v8engine", "/app", "example.com/v8engine"},
		{"command-line-arguments", "/bin/orders-v1.2", "orders"},
	} {
		if got := programName(test[0], test[1]); got != test[2] {
			t.Errorf("programName(%q, %q) = %q, expected %q", test[0], test[1], got, test[2])
		}
	}
}

// An instance that has not joined cannot know what a quota has spent.
func TestQuotaBeforeJoining(t *testing.T) {
	f, _ := Start(t.Context(), Config{Listen: "no port"})
	for mode, want := range map[Outage]bool{Share: false, FailClosed: false, PerProcess: true, FailOpen: true} {
		for cost := range int64(2) {
			r := bucket.Request{Key: "user", Limit: bucket.MustParseLimit("quota 5 per month"), Cost: cost, OnLost: mode}
			if d, err := f.Check(t.Context(), r); err != nil || d.Allowed != want || d.Undecided == want {
				t.Errorf("%+v: %+v, %v; expected it to be allowed (%t), or else undecided", r, d, err, want)
			}
		}
	}
}

func TestRuleChoosesDurability(t *testing.T) {
	for _, c := range []struct {
		rule Rule
		want bucket.Durability
	}{{Rule{}, 0}, {Rule{Sync: true}, bucket.Sync}, {Rule{Async: true}, bucket.Async}} {
		c.rule.Name, c.rule.Limit = "credits", "quota 5"
		p, err := c.rule.parse()
		if got := p.request("ann", p.limit, 1).Durability; err != nil || got != c.want {
			t.Errorf("%+v has durability %d, %v; expected %d", c.rule, got, err, c.want)
		}
	}
	if _, err := (Rule{Name: "credits", Limit: "quota 5", Sync: true, Async: true}).parse(); err == nil {
		t.Error("a rule may be both Sync and Async")
	}
}
