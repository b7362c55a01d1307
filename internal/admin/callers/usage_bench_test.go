package callers_test

import (
	"fmt"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/policy"
)

// BenchmarkUsage finds one caller among a million keys on three in-process nodes.
func BenchmarkUsage(b *testing.B) {
	c := clustertest.Start(b, "a", "b", "c")
	p, err := policy.Parse("noria.yaml", []byte(`
identities: {keys: {}}
limits: {tokens: {unit: llm_tokens, key: [identity.id, model], limit: quota 1000}}
routes: {chat: {path: /, kind: openai, upstreams: ['http://up'], limits: [tokens]}}`), nil)
	if err != nil {
		b.Fatal(err)
	}
	rules, err := admit.New(admit.Config{Policy: p}.At(c.Node("a")))
	if err != nil {
		b.Fatal(err)
	}
	s, err := callers.New(callers.Config{Node: c.Node("a"), Rules: rules})
	if err != nil {
		b.Fatal(err)
	}
	r := bucket.Request{Limit: bucket.MustParseLimit("quota 1000"), Cost: 1, Durability: bucket.Ephemeral} // no scan reads replicas
	for thousand := range 1000 {
		checks := make([]*cluster.SingleCheck, 1000)
		for i := range checks {
			r.Key = fmt.Sprintf("6:tokens8:u%04d%03d6:gpt-4o", thousand, i)
			checks[i] = &cluster.SingleCheck{Request: r}
		}
		c.Node("a").CheckEach(b.Context(), checks)
	}
	keys := 0
	for _, name := range c.Names() {
		keys += c.Node(name).Status().Keys
	}
	for b.Loop() {
		if u, err := s.Usage(b.Context(), callers.UsageQuery{Name: "u0000007"}); err != nil || len(u.Limits) != 1 ||
			u.Limits[0].Spent != 1 {
			b.Fatalf("%+v, %v", u, err)
		}
	}
	b.ReportMetric(float64(keys), "keys")
}
