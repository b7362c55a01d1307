package callers_test

import (
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/policy"
)

// A caller that lacks a key part must not see other callers at its address.
func TestOwnUsageAtSharedAddress(t *testing.T) {
	t.Parallel()
	for key, me := range map[string]policy.Caller{
		"identity.org, client.ip":                {ID: "kim"},
		"client.ip, model, identity.id":          {Anonymous: true},
		"identity.org, identity.attributes.site": {ID: "kim"},
	} {
		p, err := policy.Parse("noria.yaml", []byte(`
identities: {header: {id: X-User, org: X-Org}, keys: {}, anonymous: allow}
trusted_proxies: [127.0.0.0/8]
limits: {site: {key: [`+key+`], limit: quota 100 per day}}
routes: {chat: {kind: openai, upstreams: ['http://up'], limits: [site]}}`), nil)
		if err != nil {
			t.Fatal(err)
		}
		synctest.Test(t, func(t *testing.T) {
			f := &usageCluster{t: t, cluster: clustertest.Start(t, "b")}
			if f.gatewayRules, err = admit.New(admit.Config{Policy: p}.At(f.cluster.Node("b"))); err != nil {
				t.Fatal(err)
			}
			if f.Service, err = callers.New(callers.Config{Node: f.cluster.Node("b"), Rules: f.gatewayRules}); err != nil {
				t.Fatal(err)
			}
			f.send("User=ann Org=acme cost=7")
			f.send("cost=3 User=" + me.ID)
			if u, err := f.OwnUsage(t.Context(), &me, netip.MustParseAddr("127.0.0.1")); err != nil ||
				len(u.Limits) != 1 || u.Limits[0].Spent != 3 {
				t.Errorf("by %s: %+v, %v; want one bucket with 3 spent", key, u.Limits, err)
			}
		})
	}
}
