package core

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/cost"
	"github.com/noriahq/noria/ring"
)

// A costCluster counts the messages of fault-free cores, with 1 ms latency and staggered ticks.
type costCluster struct {
	t       *testing.T
	rng     *rand.Rand
	now     bucket.Instant
	parts   int
	nodes   []*costNode
	build   *ring.Builder
	due     map[bucket.Instant][]func()
	sent    [kinds]float64 // messages
	bytes   [kinds]float64 // of messages and replies
	changes float64        // changed buckets
	moved   float64        // partitions in handoffs
	filled  float64        // full replicas
	table   *ring.Table    // of the last views
	gained  float64        // times that an existing node gained partitions
	keys    []string
	load    float64 // requests per second per holder
	pace    int     // of all nodes

	late map[ring.Member]time.Duration // response delay
}

type costNode struct {
	id       ring.Member
	gateway  bool
	draining bool
	core     *Core
	store    *store.Store
	heldKeys []string
}

const (
	costLatency = time.Millisecond
	costTimeout = 500 * time.Millisecond
)

func newCostCluster(t *testing.T, f cost.Fleet) *costCluster {
	t.Helper()
	params := ring.Params{Partitions: f.Partitions, VirtualNodes: 64}
	if f.Partitions == cost.Ring {
		params = ring.Params{}
	}
	b, err := ring.NewBuilder(params)
	if err != nil {
		t.Fatal(err)
	}
	tc := &costCluster{
		t: t, rng: rand.New(rand.NewPCG(1, 2)), now: bucket.Instant(time.Second), parts: f.Partitions, build: b,
		pace: cmp.Or(f.MoveRate, 1<<30), due: map[bucket.Instant][]func(){},
	}
	for i := range f.Nodes() {
		tc.addNode(i >= f.Holders)
	}
	for i := range int(f.Keys) {
		tc.keys = append(tc.keys, fmt.Sprintf("user:%08d", i))
	}
	tc.updateViews()
	tc.advance(3 * time.Second)
	tc.recordHolders()
	return tc
}

func (tc *costCluster) addNode(gateway bool) *costNode {
	tc.t.Helper()
	n := &costNode{id: ring.Member(fmt.Sprintf("node-%03d", len(tc.nodes))), gateway: gateway}
	stores := [2]*store.Store{}
	for i := range stores {
		s, err := store.New(store.Config{Partitions: tc.parts})
		if err != nil {
			tc.t.Fatal(err)
		}
		stores[i] = s
	}
	n.store = stores[0]
	c, err := New(Config{
		MayBootstrap: len(tc.nodes) == 0, Gateway: gateway, Self: n.id, Boot: 1_700_000_000_000_000_000, Store: stores[0], Replicas: stores[1],
		Partitions: tc.parts, MoveRate: tc.pace,
	})
	if err != nil {
		tc.t.Fatal(err)
	}
	n.core = c
	tc.nodes = append(tc.nodes, n)
	return n
}

// updateViews makes all nodes see each other.
func (tc *costCluster) updateViews() {
	tc.t.Helper()
	var v View
	var ids []ring.Member
	for _, n := range tc.nodes {
		v.Members = append(v.Members, Member{ID: n.id, Boot: n.core.Boot, Draining: n.draining, Gateway: n.gateway})
		if !n.gateway && !n.draining {
			ids = append(ids, n.id)
		}
	}
	table, err := tc.build.Table(ids)
	if err != nil {
		tc.t.Fatal(err)
	}
	tc.countGained(table)
	for _, n := range tc.nodes {
		own := v
		own.Table = table
		if own.Heirs, err = tc.build.Table(heirsAmong(ids, n.id)); err != nil {
			tc.t.Fatal(err)
		}
		n.core.View(tc.now, own)
	}
	for _, n := range tc.nodes {
		tc.sendOutbox(n)
	}
}

func (tc *costCluster) countGained(table *ring.Table) {
	more := map[ring.Member]bool{}
	for p := range ring.Partition(tc.parts) {
		id := table.Target(p)
		if tc.table == nil || tc.table.Target(p) == id {
			continue
		}
		if _, was := tc.table.Index(id); was {
			more[id] = true
		}
	}
	tc.gained, tc.table = tc.gained+float64(len(more)), table
}

func (tc *costCluster) recordHolders() {
	for _, n := range tc.nodes {
		n.heldKeys = nil
		for _, key := range tc.keys {
			if n.core.Holds(tc.partitionOf(key)) {
				n.heldKeys = append(n.heldKeys, key)
			}
		}
	}
}

func (tc *costCluster) partitionOf(key string) ring.Partition {
	return ring.Partition(ring.Hash(key) & uint64(tc.parts-1))
}

func (tc *costCluster) resetCounts() {
	tc.sent, tc.bytes, tc.changes, tc.moved, tc.filled, tc.gained = [kinds]float64{}, [kinds]float64{}, 0, 0, 0, 0
}

func (tc *costCluster) advance(d time.Duration) {
	const tick = bucket.Instant(20 * time.Millisecond)
	for end := tc.now + bucket.Instant(d); tc.now < end; tc.now += bucket.Instant(costLatency) {
		for _, do := range tc.due[tc.now] {
			do()
		}
		delete(tc.due, tc.now)
		for i, n := range tc.nodes {
			tc.takeLoad(n)
			if (tc.now+bucket.Instant(i%20)*bucket.Instant(costLatency))%tick == 0 {
				n.core.Tick(tc.now)
				tc.sendOutbox(n)
			}
		}
	}
}

// takeLoad applies one millisecond of load.
func (tc *costCluster) takeLoad(n *costNode) {
	if len(n.heldKeys) == 0 || tc.load == 0 {
		return
	}
	for each := tc.load / 1000; each > 0; each-- {
		if each < 1 && tc.rng.Float64() > each {
			return
		}
		key := n.heldKeys[tc.rng.IntN(len(n.heldKeys))]
		r := bucket.Request{Key: key, Limit: bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 1_000_000}, Cost: 1}
		if _, err := n.store.Take(tc.now, int(tc.partitionOf(key)), &r); err != nil {
			tc.t.Fatal(err)
		}
	}
}

func (tc *costCluster) sendOutbox(n *costNode) {
	for _, o := range n.core.Outbox() {
		tc.countMessage(o.Msg)
		tc.afterDelay(func() {
			to := tc.nodeNamed(o.To)
			if to == nil {
				tc.afterDelay(func() { tc.finish(n, o, nil) })
				return
			}
			r := to.core.Receive(tc.now, n.id, o.Msg)
			tc.sendOutbox(to)
			tc.bytes[o.Msg.Kind] += float64(len(r.Append(nil)))
			late := tc.late[o.To]
			if late > costTimeout {
				late, r = costTimeout, nil
			}
			at := tc.now + bucket.Instant(costLatency+late)
			tc.due[at] = append(tc.due[at], func() { tc.finish(n, o, r) })
		})
	}
}

func (tc *costCluster) finish(n *costNode, o Envelope, r *Reply) {
	n.core.Done(tc.now, o, r)
	tc.sendOutbox(n)
}

func (tc *costCluster) afterDelay(do func()) {
	at := tc.now + bucket.Instant(costLatency)
	tc.due[at] = append(tc.due[at], do)
}

func (tc *costCluster) nodeNamed(id ring.Member) *costNode {
	for _, n := range tc.nodes {
		if n.id == id {
			return n
		}
	}
	return nil
}

func (tc *costCluster) countMessage(m *Message) {
	tc.sent[m.Kind]++
	tc.bytes[m.Kind] += float64(len(m.Append(nil)))
	for i := range m.Parts {
		p := &m.Parts[i]
		tc.changes += float64(len(p.Changes))
		if p.Chunks > 0 && p.Chunk == 0 {
			switch m.Kind {
			case Handoff:
				tc.moved++
			case Replicate:
				tc.filled++
			default:
			}
		}
	}
}
