package admit_test

import (
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/telemetry"
)

// Each adapter counts a request once per limit, and records rejections by caller or address.
func TestVerdictsAreRecorded(t *testing.T) {
	const text = `
identities: {keys: KEYS, anonymous: allow}
trusted_proxies: [127.0.0.0/8]
limits:
  user: {key: identity.id, tiers: {pro: 1/h burst 1 queue 5, free: deny, anonymous: quota 9}}
  all: {key: const.all, limit: quota 2}
routes: {web: {path: /, upstreams: ['http://up'], limits: [user, all], queue: {wait: 1s}}}`
	want := []string{
		"map[all:{5 1} user:{5 2}]",
		`192.0.2.1 by all, 1 of 0: Rate limit "all" (quota 2) exceeded: requested 1, remaining 0. This limit does not refill`,
		`bob by user, 1 of 0: Rate limit "user" blocks all requests`,
		"ann by user, 1 of 0: The request queue is full, or the wait would be too long",
	}
	for _, a := range adapters() {
		t.Run(a.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node := clustertest.Start(t, "a").Node("a")
				h, err := a.open(t, text, node)
				if err != nil {
					t.Fatal(err)
				}
				for _, line := range []string{"key=ann", "key=ann", "key=bob", "GET", "GET"} {
					send(t.Context(), h, line)
					time.Sleep(time.Millisecond)
				}
				got := []string{fmt.Sprint(node.Traffic().Tallies())}
				for _, r := range node.Traffic().Refusals([]telemetry.Who{
					{ID: "ann"}, {ID: "bob"}, {Address: netip.MustParseAddr("192.0.2.1")},
				}, nil, 10) {
					who := r.Who.ID
					if who == "" {
						who = r.Who.Address.String()
					}
					got = append(got, fmt.Sprintf("%s by %s, %d of %d: %s", who, r.Limit, r.Needed, r.Left, r.Reason))
				}
				if diff := cmp.Diff(want, got); diff != "" {
					t.Errorf("(-want +got):\n%s", diff)
				}
			})
		})
	}
}
