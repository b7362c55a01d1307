package chaos

import (
	"bytes"
	"context"
	"fmt"
	"testing"

	"github.com/noriahq/noria/internal/chaos/oracle"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A Plan configures a chaos run, and Judge checks its history: the verdict is Kept if all
// guarantees held. Each Promise is one guarantee's result; steady is the limit outside faults.
// oracle.Ledger is the offline checker, and Nearest.Over is the excess tokens in its worst time
// window. In a hang-up step, clients abandon multi-limit checks (Joints) on dedicated keys
// (SharedKeys), and retry them with the same ID.

// From the written history alone, the offline checker reaches the same result as Judge.
func TestWrittenHistoryIsComplete(t *testing.T) {
	testtier.Slow(t)
	for _, b := range []bugs{{}, {twoHolders: true}, {oneMore: true}, {oneLess: true}} {
		h, v := runFake(t, busyPlan(), b)
		var written bytes.Buffer
		if err := WriteHistory(&written, h); err != nil {
			t.Fatal(err)
		}
		var l oracle.Ledger
		if err := oracle.ReadHistory(&written, l.Add); err != nil {
			t.Fatal(err)
		}
		r, err := l.Judge()
		if err != nil || r.Nearest == nil || r.Calls <= len(h.Records) {
			t.Fatalf("verified %d calls of %d requests, some of them for several keys: %+v, %v", r.Calls, len(h.Records), r, err)
		}
		if r.Refusals.Wrong != v.Refusals.Wrong || b.oneLess != (r.Refusals.Wrong > 0) && !b.twoHolders {
			t.Errorf("%+v: the ledger finds %d false rejections, and the run's verdict %d", b, r.Refusals.Wrong, v.Refusals.Wrong)
		}
		steady := v.Promises[0]
		if r.Kept != steady.Kept || r.Nearest.Over != steady.worst.Over(h.limitOf(steady.key).parsed) {
			t.Errorf("%+v: the ledger finds %+v, and the run's verdict is %+v", b, *r.Nearest, steady)
		}
	}
}

// Abandoned calls keep their IDs, so that retries count once.
func TestHistoryOfHangUps(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	for _, b := range []bugs{{}, {multiNeverDenies: true}} {
		h, v := runFake(t, busyPlan(Step{At: second, Do: HangUp, For: 5 * second}), b)
		var written bytes.Buffer
		if err := WriteHistory(&written, h); err != nil {
			t.Fatal(err)
		}
		var l oracle.Ledger
		if err := oracle.ReadHistory(&written, l.Add); err != nil {
			t.Fatal(err)
		}
		if r, err := l.Judge(); err != nil || r.Kept != v.Kept || r.Unanswered == 0 || r.Refusals.Wrong > 0 {
			t.Errorf("%+v: the ledger finds %d limits broken among %d calls, %d of them without a response, %v; the run's verdict: kept %v",
				b, len(r.Broken), r.Calls, r.Unanswered, err, v.Kept)
		}
	}
}

// Keys that the run never tried to drain must be full.
func TestHangUpsEndWhileKeysAreEmptied(t *testing.T) {
	for tried, left := range map[bool]int64{false: spentQuota, true: 0} {
		r := newRunner(Plan{}.withDefaults(), nil)
		ended, end := context.WithCancel(t.Context())
		end()
		r.multi.runRound(ended, "0")
		for i := range r.multi.keys {
			k := &r.multi.keys[i]
			if k.Left = k.Limit.parsed.Burst; k.Left == spentQuota {
				k.tried, k.Left = tried, left
			}
		}
		if key, differs := (&History{Shared: r.multi.keys}).worstCharge(); differs != 0 {
			t.Errorf("tried %v: %s differs by %d tokens, want none", tried, r.multi.keys[key].Name, differs)
		}
	}
}

// Missing tokens are a violation, unless a fault may have lost a bucket with cold_start empty.
func TestChargedOrLost(t *testing.T) {
	for coldStart, wantKept := range map[string]bool{"empty": true, "full": false} {
		l := Plan{Limits: []Limit{{Limit: "quota 100", ColdStart: coldStart}}}.withDefaults().Limits[0]
		h := &History{
			Shared: []SharedKey{{Name: "k", Limit: l}, {Name: "spent", Limit: l, spent: true}},
			Joints: []Joint{{Keys: []int32{0, 1}, Tries: []Try{{Called: second, Returned: second, Outcome: Denied}}}},
		}
		if _, differs := h.worstCharge(); differs != 100 {
			t.Errorf("100 tokens are gone though nothing was done: %d differ", differs)
		}
		h.Faults = []Fault{{Kind: Kill, Began: 9 * second, Down: 9 * second, Over: 9 * second}}
		if h.isMischarged() == wantKept {
			t.Errorf("100 tokens are gone after a kill, cold start %s: kept is %v, want %v", coldStart, !wantKept, wantKept)
		}
	}
}

func TestParseKillsAndHangUps(t *testing.T) {
	for plan, want := range map[string]string{
		"{at: 1s, do: leave, node: b, kills: [c], after: 50ms}":                    "",
		"{at: 1s, do: kill, node: any, kills: [any]}":                              "",
		"{at: 1s, do: pause, node: a, for: 6s, kills: [b, c], after: 6s}":          "",
		"{at: 1s, do: hang-up, for: 5s}":                                           "",
		"{at: 1s, do: hang-up, for: 5s, node: b}":                                  "hang-up does not accept node b",
		"{at: 1s, do: hang-up}":                                                    "expected the duration of the hang-up",
		"{at: 1s, do: restart, node: b, kills: [c]}":                               "kills: restart does not accept this field, only leave, kill and pause do",
		"{at: 1s, do: leave, node: b, after: 50ms}":                                "after: needs kills",
		"{at: 1s, do: leave, node: b, kills: [c], after: 11s}":                     "after: is 11s",
		"{at: 1s, do: leave, node: b, kills: [b]}":                                 "includes b, which this step already names",
		"{at: 1s, do: leave, node: b, kills: [any, any]}":                          "leave with 2 kills needs 4 nodes",
		"{at: 1s, do: leave, node: b, kills: [e]}":                                 "kills: e is not running",
		"{at: 1s, do: leave, node: b, kills: [c]}, {at: 9s, do: kill, node: c}":    "c is not running",
		"{at: 1s, do: leave, node: b, kills: [B]}":                                 `includes "B", expected a node name`,
		"{at: 1s, do: pause, node: b, for: 2s, kills: [any, any, any], after: 2s}": "needs 4 nodes",
	} {
		_, err := Parse([]byte("steps: ["+plan+"]"), false)
		if got := fmt.Sprint(err); want == "" && err != nil || want != "" && !bytes.Contains([]byte(got), []byte(want)) {
			t.Errorf("%s: %v, want %q", plan, err, want)
		}
	}
}
