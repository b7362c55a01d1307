package core

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

func TestGatewaysDoNotVote(t *testing.T) {
	holders, gateways := []ring.Member{"a", "b", "c"}, []ring.Member{"A", "B", "C", "D", "E", "F"}
	tc := newTestCluster(t, append(append([]ring.Member{}, holders...), gateways...)...)
	before := tc.holders()
	tc.dropReply = func(from, to ring.Member, m *Message) bool {
		if isGateway(to) || isGateway(from) && m.Kind != Heartbeat {
			t.Errorf("%s to %s: %s", from, to, m.Kind.name())
		}
		return false
	}
	tc.sent = nil
	tc.split(holders, gateways)
	tc.setMembers(holders...)
	tc.setMembers(gateways...)
	tc.settle()
	if got := tc.holders(); got != before || len(tc.sent) > 0 {
		t.Errorf("without gateways %s hold, after %v; want %s as before, after nothing", got, tc.sent, before)
	}
	if got := tc.cores["a"].Size(); got != 3 {
		t.Errorf("Size = %d, want 3", got)
	}
	for id, c := range tc.cores {
		if got := c.Counted(); got != 9 {
			t.Errorf("%s counts %d nodes that may respond while a holder is missing, want 9, with those that are isolated", id, got)
		}
		if isGateway(id) && (c.Decides(tc.now) || c.Has() > 0 || c.Wants() > 0) {
			t.Errorf("%s, a gateway, decides: %v, has %d and wants %d", id, c.Decides(tc.now), c.Has(), c.Wants())
		}
	}
}

func TestGatewayHeartbeatRate(t *testing.T) {
	testtier.Slow(t)
	tc := newTestCluster(t, "a", "b", "c", "A", "B")
	beats := map[string]int{}
	tc.dropReply = func(from, to ring.Member, m *Message) bool {
		if m.Kind == Heartbeat {
			beats[fmt.Sprintf("%s %s", from, to)]++
		}
		return false
	}
	tc.advance(10 * time.Second)
	for _, from := range []ring.Member{"a", "b", "c", "A", "B"} {
		for _, to := range []ring.Member{"a", "b", "c", "A", "B"} {
			want := 39 // the first tick after 250 ms
			switch {
			case from == to || isGateway(to):
				want = 0
			case isGateway(from):
				want = 10
			}
			if got := beats[fmt.Sprintf("%s %s", from, to)]; got != want && (want <= 10 || got != want-1) {
				t.Errorf("%s sent %s %d heartbeats in 10 s, want %d", from, to, got, want)
			}
		}
	}
}

// A gateway stops counting when it leaves, or some time after it dies.
func TestMissingGatewaysPropagate(t *testing.T) {
	testtier.Long(t)
	tc := newTestCluster(t, "a", "b", "A", "B", "C")
	delete(tc.cores, "C")
	tc.setMembers("a", "b", "A", "-B")
	tc.setMembers("a", "b", "A")
	tc.start("D", false)
	tc.start("c", false)
	tc.setMembers("a", "b", "c", "A", "D")
	tc.settle()
	for id, c := range tc.cores {
		if got := c.Counted(); got != 6 && id != "B" {
			t.Errorf("%s counts %d, want 6: those five and C, which died", id, got)
		}
	}
	tc.advance(11 * time.Minute)
	for id, c := range tc.cores {
		if got := c.Counted(); got != 5 && id != "B" {
			t.Errorf("%s counts %d after 11 minutes, want 5", id, got)
		}
	}
}

func TestRestartInOtherRoleCountsOnce(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "A")
	delete(tc.cores, "c")
	delete(tc.cores, "A")
	tc.setMembers("a", "b")
	members := []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}, {ID: "c", Boot: 2, Gateway: true}, {ID: "A", Boot: 2}}
	for id, gate := range map[ring.Member]bool{"c": true, "A": false} {
		c, err := New(Config{Gateway: gate, Self: id, Boot: 2, Store: simStore(), Replicas: simStore(), Partitions: simPartitions})
		if err != nil {
			t.Fatal(err)
		}
		tc.cores[id] = c
	}
	table := tc.tables.table([]ring.Member{"A", "a", "b"})
	heirs := map[ring.Member]*ring.Table{
		"a": tc.tables.table([]ring.Member{"A", "b"}), "b": tc.tables.table([]ring.Member{"A", "a"}),
		"A": tc.tables.table([]ring.Member{"a", "b"}), "c": table,
	}
	for id, c := range tc.cores {
		c.View(tc.now, View{Members: members, Table: table, Heirs: heirs[id]})
	}
	tc.advance(4 * tc.cores["a"].Fence)
	tc.settle()
	for id, c := range tc.cores {
		if got, all := c.Size(), c.Counted(); got != 3 || all != 4 {
			t.Errorf("for %s %d count for the quorum and %d respond, want 3 and 4", id, got, all)
		}
	}
	if got := tc.cores["A"].Held() + tc.cores["a"].Held() + tc.cores["b"].Held(); got != simPartitions || tc.cores["A"].Held() == 0 {
		t.Errorf("held: %s", tc.countHeld())
	}
}

func TestMissingGatewayListIsPaginated(t *testing.T) {
	testtier.Long(t)
	tc := newTestCluster(t, "a", "b")
	var many []Incarnation
	for i := range quorum.MaxMissing + 10 {
		many = append(many, Incarnation{ID: ring.Member(fmt.Sprintf("%0128d", i)), Boot: 1})
	}
	tc.cores["a"].reporter.learnAbsent(tc.now, nil, many, nil)
	tc.advance(2 * quorum.MaxMissing / (maxGatewayBytes / (128 + incarnationBytes)) * time.Second)
	for id, c := range tc.cores {
		if got := len(c.Absent(tc.now)); got != quorum.MaxMissing {
			t.Errorf("%s misses %d gateways, want %d", id, got, quorum.MaxMissing)
		}
	}
	if tc.maxBytes > maxGatewayBytes+1000 {
		t.Errorf("a message of %d bytes", tc.maxBytes)
	}
}

// One redirect per new holder corrects all routes.
func TestGatewayFollowsMoves(t *testing.T) {
	tc := newTestCluster(t, "a", "G")
	tc.start("b", false)
	tc.start("c", false)
	tc.setMembers("a", "b", "c", "G")
	routes := func() (all string) {
		for p := range ring.Partition(simPartitions) {
			holder, _ := tc.cores["G"].Route(p)
			all += string(holder)
		}
		return all
	}
	if got, want := routes(), tc.holders(); got != want {
		t.Errorf("before the moves G routes to %s, want %s", got, want)
	}
	tc.settle()
	for _, joined := range []ring.Member{"b", "c"} {
		p := ring.Partition(strings.Index(tc.holders(), string(joined)))
		_, term := tc.cores[joined].Route(p)
		tc.cores["G"].RecordRedirect(p, joined, term)
	}
	if routes() != tc.holders() {
		t.Errorf("after the moves G routes to %s, want %s", routes(), tc.holders())
	}
}

// A new gateway cannot distinguish a departure from a network partition. The holders correct it.
func TestDepartedGatewayIsNotMissing(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "A")
	tc.setMembers("a", "b", "c", "-A")
	tc.advance(time.Second)
	tc.start("B", false)
	tc.setMembers("a", "b", "c", "-A", "B")
	delete(tc.cores, "A")
	tc.setMembers("a", "b", "c", "B")
	if got := tc.cores["B"].Absent(tc.now); len(got) != 1 {
		t.Fatalf("at first B misses %v, want A", got)
	}
	tc.settle()
	for id, c := range tc.cores {
		if got := c.Absent(tc.now); len(got) > 0 || c.Counted() != 4 {
			t.Errorf("%s misses %v and counts %d nodes, want none and 4", id, got, c.Counted())
		}
	}
}

// After a stall, gossip may drop a holder before the gateway's next heartbeat. The late reply must keep it in the view.
func TestGatewayHearsLateReply(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "G")
	g := tc.cores["G"]
	tc.delay = time.Hour
	tc.advance(3 * time.Second)
	if g.IsResponsive(tc.now, "a") {
		t.Fatal("the gateway hears a silent holder")
	}
	first := tc.inTransit[slices.IndexFunc(tc.inTransit, func(d delayed) bool { return d.from == "G" && d.To == "a" })]
	tc.deliver(first.from, first.Envelope)
	if !g.IsResponsive(tc.now+bucket.Instant(g.GatewayHeartbeat), "a") || g.IsResponsive(tc.now+bucket.Instant(time.Minute), "a") {
		t.Error("the reply does not count from its arrival until the next one is overdue")
	}
}

// Polling adds at most 1,000 heartbeats per second at a holder, however many gateways there are.
func TestPollingSlowsWithGatewayCount(t *testing.T) {
	g := newTestCluster(t, "a", "G").cores["G"]
	g.SetPolling(true)
	for nodes, want := range map[int64]int64{2: 250, 250: 250, 500: 500, 1000: 1000, 5000: 1000} {
		g.counted.Store(nodes)
		if got := g.heartbeatInterval(0); got != time.Duration(want)*time.Millisecond {
			t.Errorf("among %d nodes, a gateway polls every %v, want %d ms", nodes, got, want)
		}
	}
}
