package console

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/ring"
)

// A scheduler queues requests fairly among tenants, with one instance (queue) per key. A report's
// Boot changes when its node restarts.

// Rates and waits cover all members. A restart, a missed report or a pause in polling causes no spike.
func TestSchedulerRates(t *testing.T) {
	report := func(node ring.Member, boot, served uint64, seconds int) cluster.Report {
		return cluster.Report{
			Node: node, Boot: boot,
			Schedulers: []schedule.Stats{{Name: "gpu", Waiters: 2, Served: served, Waited: time.Duration(seconds) * time.Second}},
		}
	}
	var history schedulerHistory
	for _, step := range []struct {
		second   int64
		a, b     cluster.Report
		expected schedulerView
	}{
		{0, report("a", 1, 1000, 0), cluster.Report{Node: "b", Err: "timeout"}, schedulerView{Waiting: 2}},
		{1, report("a", 1, 1003, 3), report("b", 1, 5000, 0), schedulerView{Waiting: 4, Served: 3, Wait: time.Second}},
		{2, report("a", 1, 1006, 6), report("b", 1, 5001, 5), schedulerView{Waiting: 4, Served: 4, Wait: 2 * time.Second}},
		{3, report("a", 1, 1009, 9), report("b", 2, 0, 0), schedulerView{Waiting: 4, Served: 3, Wait: time.Second}},
		{4, report("a", 1, 1012, 12), report("b", 2, 3, 3), schedulerView{Waiting: 4, Served: 6, Wait: time.Second}},
		{600, report("a", 1, 9000, 99), report("b", 2, 900, 9), schedulerView{Waiting: 4}},
	} {
		step.expected.Name = "gpu"
		got := history.merge(time.Unix(step.second, 0), []cluster.Report{step.a, step.b})
		if diff := cmp.Diff([]schedulerView{step.expected}, got); diff != "" {
			t.Errorf("second %d (-expected +got):\n%s", step.second, diff)
		}
	}
}

func TestSchedulerQueuesAreForAdmins(t *testing.T) {
	idle := slices.Repeat([]schedule.InstanceStats{{Key: "idle"}}, 20)
	busy := schedule.InstanceStats{
		Key: "scheduler/gpu/5:llama", Waiters: 9, Tenants: []schedule.TenantStats{{Tenant: "4:acme"}, {Tenant: "from-go"}},
		Upstreams: []schedule.UpstreamStats{{Name: "paygo", Running: 2, Served: 7}},
	}
	s := &State{schedulers: new(schedulerHistory).merge(time.Now(), []cluster.Report{
		{Node: "a", Schedulers: []schedule.Stats{{Name: "gpu", Instances: idle}}},
		{Node: "b", Schedulers: []schedule.Stats{{Name: "gpu", Instances: []schedule.InstanceStats{busy}}}},
	})}
	if n := len(s.schedulers[0].Queues); n != queuesShown {
		t.Errorf("%d queues, expected %d", n, queuesShown)
	}
	for _, admin := range []bool{false, true} {
		body, err := json.Marshal(visible(s, admin))
		if err != nil {
			t.Fatal(err)
		}
		for text, expected := range map[string]bool{
			`"gpu"`: true, `"llama"`: admin, `"acme"`: admin, `"from-go"`: admin, `"paygo","running":2,"served":7`: admin,
		} {
			if strings.Contains(string(body), text) != expected {
				t.Errorf("admin %v: expected %s to be shown: %v, got %s", admin, text, expected, body)
			}
		}
	}
}
