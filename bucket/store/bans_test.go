package store_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// An attempt, such as a login, is a reservation: it settles as Counted if it failed, or as Cleared
// to wipe the key's failures.

func (k *timedKey) fail(times int) {
	k.t.Helper()
	for range times {
		id, _ := k.reserve(1)
		k.settle(id, 1, bucket.Counted)
	}
}

func (k *timedKey) expectBan(left time.Duration, strikes int) {
	k.t.Helper()
	if p, d := k.level().Penalty, k.take(0); p.BannedFor != left || p.Strikes != strikes || d.Banned != (left > 0) ||
		d.Allowed == d.Banned {
		k.t.Fatalf("%v at %v: %+v and %+v, expected a ban of %v and %d strikes", k.limit, time.Duration(k.now), p, d, left, strikes)
	}
}

func TestBanBeginsWithLastFailure(t *testing.T) {
	for _, limit := range []string{"sliding 5 per 15m", "5/15m", "quota 5 per day"} {
		k := newTimedKey(t, limit+" ban 1h")
		var open []string
		for range 60 {
			if id, d := k.reserve(1); d.Allowed {
				open = append(open, id)
			} else if !d.MayReturn(1) {
				t.Fatalf("%s: %+v, although all attempts may still succeed", limit, d)
			}
			k.wait(time.Millisecond)
		}
		if len(open) != 5 {
			t.Fatalf("%s admitted %d", limit, len(open))
		}
		for _, id := range open {
			k.expectBan(0, 0)
			k.store = k.copyTo(k.newStore(0), k.store)
			k.settle(id, 1, bucket.Counted)
		}
		k.expectBan(time.Hour, 1)
	}
}

func TestBansDoubleAndStrikesExpire(t *testing.T) {
	k := newTimedKey(t, "sliding 2 per 1m ban 15m to 1h")
	for i, length := range []time.Duration{15 * time.Minute, 30 * time.Minute, time.Hour, time.Hour} {
		k.take(2)
		if d := k.take(1); !d.BanBegan || d.RetryAfter != length {
			t.Fatalf("strike %d: %+v", i+1, d)
		}
		k.wait(length - 1)
		k.take(1) // neither counts nor extends
		k.expectBan(1, i+1)
		k.wait(1)
		k.store.Sweep(k.now, 1)
		k.expectLeft(2)
	}
	k.wait(time.Hour)
	k.store.Sweep(k.now, 1)
	if k.store.Stats() != (store.Stats{Swept: 1, Bans: 4}) {
		t.Errorf("after the strikes: %+v", k.store.Stats())
	}
	k.fail(2)
	k.expectBan(15*time.Minute, 1)
}

func TestDenialsAfterShortBanAreNoStrike(t *testing.T) {
	k := newTimedKey(t, "sliding 2 per 1h ban 1m to 1d")
	k.fail(2)
	for left := time.Hour; left > 0; left -= time.Minute {
		if d := k.take(1); d.Allowed || d.RetryAfter != left || d.Banned != (left == time.Hour) {
			t.Fatalf("%v before there is room: %+v", left, d)
		}
		k.wait(time.Minute)
	}
	k.fail(2)
	k.expectBan(2*time.Minute, 2)
}

func TestOnlyTheExceededLimitBans(t *testing.T) {
	k := newTimedKey(t, "1/h ban 1d")
	k.take(1)
	items := []store.Item{{Request: k.request(1)}, {Request: &bucket.Request{Key: "bob", Limit: k.limit, Cost: 1}}}
	for want, isTentative := range []bool{true, false} {
		items[0].Request.Tentative = isTentative
		_, err := k.store.TakeAll(k.now, items, false)
		k.must(err)
		if k.store.Stats().Banned != want {
			t.Errorf("Tentative %v: %d bans", isTentative, k.store.Stats().Banned)
		}
	}
	k.key = "bob"
	k.expectLeft(1)
}

func TestClearKeepsOpenAttemptsAndBlocks(t *testing.T) {
	for _, limit := range []string{"sliding 5 per 15m", "5/15m", "window 5 per 15m"} {
		k := newTimedKey(t, limit+" ban 1h")
		k.fail(5)
		k.wait(time.Hour)
		k.fail(2)
		first, _ := k.reserve(1)
		second, _ := k.reserve(1)
		k.settle(first, 0, bucket.Cleared)
		k.expectLeft(4)
		k.expectBan(0, 0)
		k.fail(1)
		k.settle(first, 0, bucket.Cleared) // a repetition clears nothing
		k.expectLeft(3)
		k.must(k.store.Block(k.now, 0, k.request(0), time.Second))
		k.settle(second, 0, bucket.Cleared)
		k.expectBan(time.Second, 0)
		k.wait(time.Second)
		k.expectLeft(5)
	}
}

func TestBlockMovesAndResetLiftsIt(t *testing.T) {
	for _, limit := range []string{"1000/s", "quota 5", "sliding 5 per 1s"} {
		k := newTimedKey(t, limit)
		replica, branch := k.newStore(0), k.newStore(0)
		k.must(errors.Join(k.store.Branch(0, 0, 2), branch.Branch(0, 0, 3)))
		k.take(1)
		for _, d := range []time.Duration{time.Hour, time.Hour, time.Second} {
			k.must(k.store.Block(k.now, 0, k.request(0), d))
		}
		k.wait(time.Minute)
		k.replicate(replica, true)
		for _, s := range []*store.Store{replica, k.copyTo(branch, k.store), k.store} {
			k.store = s
			k.expectBan(59*time.Minute, 0)
		}
		lending := store.Lending{Borrower: "b", Serial: 1, For: time.Second}
		_, err := k.store.Lend(k.now, 0, k.request(k.limit.Burst), &lending)
		k.must(err)
		if taken, d, err := k.store.Drain(k.now, 0, k.request(1)); taken+lending.SetAside != 0 || !d.Banned || err != nil {
			t.Errorf("%s: drained %d and lent %d of a blocked key: %+v, %v", limit, taken, lending.SetAside, d, err)
		}
		k.must(k.store.Reset(0, k.key))
		k.replicate(replica, true)
		k.expectBan(0, 0)
		k.store = replica
		k.expectBan(0, 0)
	}
}

func TestFloodLiftsNoBan(t *testing.T) {
	k := newTimedKey(t, "2/s ban 1h")
	k.store = k.newStore(64)
	for i := range 8 {
		for invented := range 100 {
			k.key = fmt.Sprint("invented", i, "-", invented)
			k.take(1)
		}
		k.key = fmt.Sprint("banned", i)
		k.fail(2)
		k.wait(time.Second)
	}
	k.key = "banned0"
	k.expectBan(time.Hour-8*time.Second, 1)
	k.key = "new"
	if _, err := k.store.Take(k.now, 0, k.request(1)); !errors.Is(err, bucket.ErrBansFull) ||
		!strings.Contains(err.Error(), "maximum of 8") {
		t.Errorf("a new key got %v", err)
	}
	if k.rejected != 1 {
		t.Errorf("%d rejections were reported", k.rejected)
	}
	if d, err := k.store.Take(k.now, 0, &bucket.Request{Key: "other", Limit: bucket.MustParseLimit("1/s ban 1m"), Cost: 1}); !d.Allowed {
		t.Errorf("another limit got %+v, %v", d, err)
	}
	k.wait(time.Hour)
	k.store.Sweep(k.now, 1)
	if !k.take(1).Allowed {
		t.Error("ended bans still reject new keys")
	}
}

func TestFloodErasesNoSyncFailure(t *testing.T) {
	k := newTimedKey(t, "sliding 5 per 15m ban 1h")
	k.store = k.newStore(64)
	k.fail(1)
	for invented := range 200 {
		r := k.request(2)
		r.Key = fmt.Sprint("invented", invented)
		if _, err := k.store.Take(k.now, 0, r); errors.Is(err, bucket.ErrFull) != (invented >= 56) {
			t.Fatalf("key %d got %v", invented, err)
		}
	}
	k.expectLeft(4)
}

func TestLostSettlementsBanNobody(t *testing.T) {
	k := newTimedKey(t, "sliding 1 per 1d ban 7d")
	k.reserve(1)
	k.wait(2 * time.Hour)
	if _, d := k.reserve(1); d.Allowed || d.Banned {
		t.Errorf("%+v, expected a plain denial", d)
	}
}

func TestAgeHistoryMatchesTheStore(t *testing.T) {
	k := newTimedKey(t, "sliding 2 per 1h ban 30m to 1h")
	k.fail(1)
	k.wait(20 * time.Minute)
	k.fail(1)
	aged, _ := k.store.State(k.now, 0, k.key)
	saved, savedAt := aged, k.now
	for range 8 {
		k.wait(10 * time.Minute)
		aged.AgeHistory(10 * time.Minute)
		if want, _ := k.store.State(k.now, 0, k.key); aged != want {
			t.Fatalf("%+v, expected %+v", aged, want)
		}
		loaded := k.newStore(0)
		k.must(loaded.Import(savedAt-k.now, 0, []store.State{saved, saved})) // saved state is older than the clock
		if st, _ := loaded.State(0, 0, k.key); st != aged {
			t.Fatalf("loaded %+v, expected %+v", st, aged)
		}
	}
}

func TestBanMakesLimitStricter(t *testing.T) {
	plain, banning := bucket.MustParseLimit("5/m"), bucket.MustParseLimit("5/m ban 1h")
	if !banning.IsStricter(plain) || plain.IsStricter(banning) {
		t.Error("an override without a ban wins the tie")
	}
}

func TestSlidingAndBanSyntax(t *testing.T) {
	for text, wantErr := range map[string]string{
		"sliding 3 per 1h":                       "",
		"sliding 5 per 15m ban 15m to 1d":        "",
		"100/m burst 200 ban 90s":                "",
		"quota 5 ban 1h":                         "",
		"quota 5 per month in Asia/Tokyo ban 1h": "",
		"sliding 3/h":                            `expected "per"`,
		"sliding 3 per 1us ban 1m":               "column 15: sliding window of 1us",
		"sliding 3 per 1h queue 5":               "only valid for rates",
		"3/h sliding":                            "comes first",
		"5/m ban":                                "expected a period",
		"5/m ban 1h to 1m":                       "then a longer one",
		"5/m ban 400d":                           "at most 365d",
		"5/m ban 1h burst 9":                     "the ban to come last",
		"5/m queue 5 ban 1h":                     "remove the queue or the ban",
		"concurrency 5 ban 1h":                   "cannot ban",
	} {
		l, err := bucket.ParseLimit(text)
		if wantErr == "" && l.String() != text || !strings.Contains(fmt.Sprint(err), wantErr) {
			t.Errorf("%q: %v, %v; expected the error %q", text, l, err, wantErr)
		}
	}
}

// A client that retries early is still admitted when its first Retry-After has passed, even if the
// window outlasts its strikes.
func TestNoSecondBanBeforeRetryAfter(t *testing.T) {
	k := newTimedKey(t, "sliding 2 per 12s ban 4s")
	k.take(2)
	wait := k.take(1).RetryAfter
	for range wait / time.Second {
		if d := k.take(1); d.Allowed || d.BanBegan {
			t.Fatalf("at %v: %+v, want a denial without a new ban", time.Duration(k.now), d)
		}
		k.wait(time.Second)
	}
	if d := k.take(1); !d.Allowed {
		t.Errorf("after %v: %+v", wait, d)
	}
}

func TestRoundingOfSlidingWindowBansNobody(t *testing.T) {
	k, denials := newTimedKey(t, "sliding 100 per 1m ban 10m"), 0
	for i := range 1000 {
		if d := k.take(1); d.Banned {
			t.Fatalf("request %d of 100 per minute: %+v", i, d)
		} else if !d.Allowed {
			denials++
		}
		k.wait(time.Minute/100 + time.Microsecond)
	}
	k.wait(2 * time.Minute)
	k.take(100)
	if denials == 0 || !k.take(1).Banned {
		t.Errorf("%d denials by rounding; want some, and a ban for a real excess", denials)
	}
}
