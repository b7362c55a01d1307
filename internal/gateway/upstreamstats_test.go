package gateway_test

import (
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

func TestUpstreamCountersSurviveReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const spare = `{name: spare, url: "http://up", priority: 2}`
		f := newFixture(t, `routes: {r: {upstreams: ["http://gone", `+spare+`]}}`, hosts{"up": http.NotFoundHandler()})
		expect := func(expected string) {
			t.Helper()
			f.do("GET", "/", "")
			if got := fmt.Sprint(f.gateway.UpstreamRequests()); got != expected {
				t.Errorf("got %s, expected %s", got, expected)
			}
		}
		expect("[{r gone 5xx 0} {r gone error 1} {r spare 4xx 1} {r spare 5xx 0} {r spare error 0}]")
		if err := f.gateway.Use(parse(t, `routes: {r: {upstreams: [`+spare+`]}}`)); err != nil {
			t.Fatal(err)
		}
		expect("[{r spare 4xx 2} {r spare 5xx 0} {r spare error 0}]")
	})
}

func TestOnlyTheServingUpstreamCountsACall(t *testing.T) {
	withAccounts(t, "failover", spilloverPolicy, func(t *testing.T, c *accountCluster) {
		c.first.failWith(503, "", "10")
		c.load(3, 1, promptly)
		time.Sleep(time.Second)
		served := map[string]uint64{}
		for _, g := range c.gateways {
			for _, in := range g.node.Scheduler().Stats()[0].Instances {
				for _, u := range in.Upstreams {
					served[u.Name] += u.Served
				}
			}
		}
		if got, expected := fmt.Sprint(served), "map[first:0 second:3]"; got != expected {
			t.Errorf("served %s, expected %s", got, expected)
		}
	})
}
