package core

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A testCluster runs a few cores on one clock and a perfect network. Messages arrive at the next
// step unless dropped.
type testCluster struct {
	t           *testing.T
	now         bucket.Instant
	tables      *simTables
	cores       map[ring.Member]*Core
	views       map[ring.Member][]Member
	boots       map[ring.Member]uint64                      // start times for start; 1 if unset
	drop        func(from, to ring.Member, m *Message) bool // optional
	dropReply   func(from, to ring.Member, m *Message) bool // optional
	shuffle     *rand.Rand                                  // optional; reorders each outbox
	delay       time.Duration                               // until a message is delivered
	inTransit   []delayed
	expectsLoad bool     // as in View
	sent        []string // all messages but heartbeats
	maxBytes    int      // largest message or reply
}

type delayed struct {
	from ring.Member
	Envelope
}

func newTestCluster(t *testing.T, ids ...ring.Member) *testCluster {
	t.Helper()
	tc := &testCluster{
		t: t, now: bucket.Instant(time.Second), tables: newTables(),
		cores: map[ring.Member]*Core{}, views: map[ring.Member][]Member{},
	}
	for i, id := range ids {
		tc.start(id, i == 0)
	}
	tc.setMembers(ids...)
	tc.settle()
	return tc
}

// start starts a node. A capitalized name makes it a gateway.
func (tc *testCluster) start(id ring.Member, founder bool) *Core {
	tc.t.Helper()
	c, err := New(Config{
		MayBootstrap: founder, Gateway: isGateway(id), Self: id, Boot: max(tc.boots[id], 1),
		Store: simStore(), Replicas: simStore(), Partitions: simPartitions,
	})
	if err != nil {
		tc.t.Fatal(err)
	}
	tc.cores[id] = c
	return c
}

func isGateway(id ring.Member) bool { return id[0] >= 'A' && id[0] <= 'Z' }

// setMembers makes these nodes see only each other. A "-" prefix means draining.
func (tc *testCluster) setMembers(ids ...ring.Member) {
	tc.t.Helper()
	var members []Member
	for _, id := range ids {
		name := ring.Member(strings.TrimPrefix(string(id), "-"))
		members = append(members, Member{ID: name, Boot: 1, Draining: name != id, Gateway: isGateway(name)})
	}
	for _, m := range members {
		tc.views[m.ID] = members
		tc.updateView(m.ID)
	}
}

func (tc *testCluster) updateView(self ring.Member) {
	tc.t.Helper()
	v := View{Members: tc.views[self], ExpectsLoad: tc.expectsLoad}
	var names, others []ring.Member
	for _, m := range v.Members {
		if m.Draining || m.Gateway || m.ID == tc.cores[self].SteppedDown() {
			continue
		}
		names = append(names, m.ID)
		if m.ID != self {
			others = append(others, m.ID)
		}
	}
	slices.Sort(names)
	slices.Sort(others)
	v.Table = tc.tables.table(names)
	if len(others) > 0 {
		v.Heirs = tc.tables.table(others)
	}
	tc.cores[self].View(tc.now, v)
}

func (tc *testCluster) advance(d time.Duration) {
	for end := tc.now + bucket.Instant(d); tc.now < end; tc.now += bucket.Instant(20 * time.Millisecond) {
		for _, id := range sortedKeys(tc.cores) {
			tc.cores[id].Tick(tc.now)
		}
		tc.exchange()
	}
	for _, c := range tc.cores {
		if err := checkPartitions(c); err != nil {
			tc.t.Fatal(err)
		}
	}
}

func (tc *testCluster) settle() { tc.advance(3 * time.Second) }

// exchange delivers messages until none are left.
func (tc *testCluster) exchange() {
	for more := true; more; {
		more = false
		for ; len(tc.inTransit) > 0 && tc.now.Sub(tc.inTransit[0].Sent) >= tc.delay; tc.inTransit = tc.inTransit[1:] {
			tc.deliver(tc.inTransit[0].from, tc.inTransit[0].Envelope)
		}
		for _, id := range sortedKeys(tc.cores) {
			out := tc.cores[id].Outbox()
			if tc.shuffle != nil {
				tc.shuffle.Shuffle(len(out), func(i, j int) { out[i], out[j] = out[j], out[i] })
			}
			for _, o := range out {
				if tc.delay > 0 {
					tc.inTransit = append(tc.inTransit, delayed{id, o})
					continue
				}
				more = true
				tc.deliver(id, o)
			}
		}
	}
}

// deliver returns the reply, or nil if it or the message is lost.
func (tc *testCluster) deliver(from ring.Member, o Envelope) *Reply {
	to := tc.cores[o.To]
	if o.Msg.Kind != Heartbeat {
		tc.sent = append(tc.sent, fmt.Sprintf("%s to %s: %s", from, o.To, o.Msg.Kind.name()))
	}
	if to == nil || tc.drop != nil && tc.drop(from, o.To, o.Msg) {
		tc.cores[from].Done(tc.now, o, nil)
		return nil
	}
	b := o.Msg.Append(nil)
	msg, err := readMessage(b)
	if err != nil {
		tc.t.Fatal(err)
	}
	r := to.Receive(tc.now, from, msg).Append(nil)
	tc.maxBytes = max(tc.maxBytes, len(b), len(r))
	if tc.dropReply != nil && tc.dropReply(from, o.To, o.Msg) {
		tc.cores[from].Done(tc.now, o, nil)
		return nil
	}
	reply, err := ReadReply(r)
	if err != nil {
		tc.t.Fatal(err)
	}
	tc.cores[from].Done(tc.now, o, reply)
	return reply
}

func (k Kind) name() string {
	return [...]string{"beat", "claim", "handoff", "fetch", "replicate", "release", "merge"}[k]
}

// split simulates a network partition.
func (tc *testCluster) split(sides ...[]ring.Member) {
	side := map[ring.Member]int{}
	for i, ids := range sides {
		for _, id := range ids {
			side[id] = i
		}
	}
	tc.drop = func(from, to ring.Member, _ *Message) bool { return side[from] != side[to] }
}

// holders returns each partition's serving nodes, or "-" for none.
func (tc *testCluster) holders() string {
	var b strings.Builder
	for p := range simPartitions {
		who := ""
		for _, id := range sortedKeys(tc.cores) {
			if c := tc.cores[id]; c.parts[p].state == holding && c.Decides(tc.now) {
				who += string(id)
			}
		}
		if who == "" {
			who = "-"
		}
		b.WriteString(who)
	}
	return b.String()
}

// countHeld returns the partitions served per node, such as "a:3 b:2".
func (tc *testCluster) countHeld() string {
	var of []string
	for _, id := range sortedKeys(tc.cores) {
		c := tc.cores[id]
		held := 0
		if c.Decides(tc.now) {
			held = c.Held()
		}
		of = append(of, fmt.Sprintf("%s:%d", id, held))
	}
	return strings.Join(of, " ")
}

// takeTokens charges key at its holder, and reports whether that was allowed.
func (tc *testCluster) takeTokens(part int, key string, cost int64) bool {
	tc.t.Helper()
	for _, id := range sortedKeys(tc.cores) {
		c := tc.cores[id]
		if c.parts[part].state != holding || !c.Decides(tc.now) {
			continue
		}
		d, err := c.Store.Take(tc.now, part, &bucket.Request{Key: key, Limit: bucket.Limit{Burst: 10}, Cost: cost})
		if err != nil {
			tc.t.Fatal(err)
		}
		return d.Allowed
	}
	tc.t.Fatalf("nobody decides on partition %d", part)
	return false
}

func readMessage(b []byte) (*Message, error) { return new(Decoder).ReadMessage(b) }

func readRecord(b []byte) (*Message, error) { return new(Decoder).ReadRecord(b) }
