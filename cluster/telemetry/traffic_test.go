package telemetry_test

import (
	"fmt"
	"net/netip"
	"strconv"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/telemetry"
)

func TestFloodsEvictNoOtherRejections(t *testing.T) {
	var traffic telemetry.Traffic
	ann, bob := telemetry.Who{ID: "ann"}, telemetry.Who{ID: "bob"}
	for _, reason := range []string{"needs 5 of 10", "is denied", "needs 700 of 10"} {
		traffic.AddRefusal(telemetry.Refusal{Who: ann, Key: "1:a", Reason: reason})
	}
	for i := range 30_000 {
		traffic.AddRefusal(telemetry.Refusal{Who: bob, Key: "1:b" + strconv.Itoa(i)})
		traffic.AddRefusal(telemetry.Refusal{
			Who: telemetry.Who{Address: netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)})}, Key: "1:c",
		})
	}
	got := ""
	for _, r := range traffic.Refusals([]telemetry.Who{ann}, nil, 10) {
		got += fmt.Sprintf("%dx %s; ", r.Count, r.Reason)
	}
	if want := "2x needs 700 of 10; 1x is denied; "; got != want {
		t.Errorf("ann has %q, want %q", got, want)
	}
	if kept := traffic.Refusals([]telemetry.Who{bob}, nil, 10); len(kept) != 5 || kept[0].Key != "1:b29999" {
		t.Errorf("bob has %+v, want the last 5", kept)
	}
	if kept := len(traffic.Refusals(nil, []store.Pattern{{Prefix: "1:c"}}, 30_000)); kept < 4096 || kept > 2*4096 {
		t.Errorf("the rejections of %d addresses are kept, want 4,096 to 8,192", kept)
	}
}

func TestLastSeenIsBounded(t *testing.T) {
	var traffic telemetry.Traffic
	const callers = 300_000
	regular := telemetry.Caller{Who: telemetry.Who{ID: "ann"}, Tier: "pro", Org: "acme", At: time.Unix(7, 0)}
	for i := range callers {
		traffic.AddCaller(telemetry.Caller{Who: telemetry.Who{ID: strconv.Itoa(i)}})
		if i%50_000 == 0 {
			traffic.AddCaller(regular)
		}
	}
	for i := range callers {
		if _, ok := traffic.LastSeen(telemetry.Who{ID: strconv.Itoa(i)}); ok && i < 50_000 || !ok && i >= callers-75_000 {
			t.Fatalf("caller %d of %d: known is %v", i, callers, ok)
		}
	}
	if got, _ := traffic.LastSeen(regular.Who); got != regular {
		t.Errorf("got %+v, want %+v", got, regular)
	}
	if allocs := testing.AllocsPerRun(100, func() { traffic.AddCaller(regular); traffic.Count("limit", false) }); allocs > 0 {
		t.Errorf("a request of a known caller allocates %v times", allocs)
	}
}

func TestTalliesCoverOneMinute(t *testing.T) {
	var traffic telemetry.Traffic
	for second := range 100 {
		traffic.Update(bucket.Instant(time.Duration(second) * time.Second))
		traffic.Count("l", second%2 == 0)
	}
	if got, want := traffic.Tallies()["l"], (telemetry.Tally{Requests: 60, Refusals: 30}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	traffic.Update(bucket.Instant(time.Hour))
	if len(traffic.Tallies()) > 0 {
		t.Errorf("an hour later: %v", traffic.Tallies())
	}
}
