package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/e2e/harness"
)

// beforeBans is the last release without sliding limits and bans.
const beforeBans = "fa8e2f1a5d7827108f35df393f940abe64849ce8"

// An older node joins a cluster with bans. Other limits keep their buckets, and the new ones fail with its name until it is upgraded.
func TestBansBesideOlderNode(t *testing.T) {
	testtier.Long(t)
	old := binaryOf(t, beforeBans)
	fleet := harness.Start(t, 2, harness.Options{})
	a := fleet.Node("a")
	client := a.HTTP()
	checkKeys := func(prefix string, isRight func(attempt int, allowed bool, err error) bool) {
		t.Helper()
		for k := range 30 {
			c := harness.Check{Key: fmt.Sprint(prefix, k), Limit: []string{"sliding 2 per 1h", "2/h ban 1h"}[k%2], OnLost: "allow", Durability: "sync"}
			for attempt := range 3 {
				if got, err := client.Check(t.Context(), c); !isRight(attempt, got.Allowed, err) {
					t.Fatalf("attempt %d of %+v: %+v, %v", attempt+1, c, got, err)
				}
			}
		}
	}
	admitsTwo := func(attempt int, allowed bool, err error) bool { return err == nil && allowed == (attempt < 2) }
	checkKeys("before", admitsTwo)
	plain := drain(t, fleet, 100)

	fleet.Use("c", old)
	c := fleet.Join("c")
	plain.judge(t, fleet, "an older node")
	checkKeys("before", func(_ int, _ bool, err error) bool { return strings.Contains(fmt.Sprint(err), "upgrade c first") })
	for _, warning := range []string{"an older member has joined", "an older member cannot store"} {
		if !strings.Contains(a.Log.String(), warning) {
			t.Errorf("the log of a lacks %q", warning)
		}
	}

	fleet.Use("c", harness.Build(t))
	fleet.Restart(c, false)
	plain.judge(t, fleet, "its upgrade")
	checkKeys("after", admitsTwo)
}
