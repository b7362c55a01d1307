package core

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/heirs"
	"github.com/noriahq/noria/ring"
)

const waveStep = 20 * time.Millisecond

// A waveCluster has holders with distinct start times, and sync requests that wait as in package commit.
type waveCluster struct {
	*testCluster
	rng       *rand.Rand
	draining  map[ring.Member]bool
	waiting   []*waveRequest
	confirmed [simPartitions]int64
	failed    int       // requests that can never be confirmed
	overtaken []delayed // full replicas that take longer than other messages

	messageParcels int // a partition has two keys, which make two parcels
}

type waveRequest struct {
	SyncChange
	holder ring.Member
	next   bucket.Instant // when it is batched, or its batch arrives
	batch  *Batch
}

// newWaveCluster returns a settled cluster of the holders old0, old1 and so on.
func newWaveCluster(t *testing.T, seed uint64, older int) *waveCluster {
	w := &waveCluster{
		testCluster: &testCluster{
			t: t, now: bucket.Instant(time.Second), tables: newTables(),
			cores: map[ring.Member]*Core{}, boots: map[ring.Member]uint64{},
		},
		rng: rand.New(rand.NewPCG(seed, 0)), draining: map[ring.Member]bool{}, messageParcels: 3,
	}
	if seed%3 == 1 {
		w.messageParcels = 1
	}
	for i := range older {
		w.join(ring.Member(fmt.Sprint("old", i)))
	}
	w.advance(10 * time.Second)
	for p := range simPartitions {
		w.takeTokens(p, "other", 1)
	}
	return w
}

func (w *waveCluster) join(id ring.Member) {
	w.boots[id] = uint64(len(w.boots) + 1)
	c := w.start(id, len(w.cores) == 0)
	c.MoveRate = parcelCost << (2 + w.rng.IntN(6)) // 4 to 128 partitions per second, so that full replicas queue up
	c.sizes = transferSizes{parcelEntries: 1, messageParcels: w.messageParcels, sortsKeys: true}
	w.updateViews()
}

func (w *waveCluster) drain(id ring.Member) {
	w.draining[id] = true
	w.updateViews()
}

// exit ends processes, whose messages and requests are lost.
func (w *waveCluster) exit(ids ...ring.Member) {
	for _, id := range ids {
		delete(w.cores, id)
	}
	isLost := func(d delayed) bool { return w.cores[d.from] == nil }
	w.inTransit, w.overtaken = slices.DeleteFunc(w.inTransit, isLost), slices.DeleteFunc(w.overtaken, isLost)
	w.waiting = slices.DeleteFunc(w.waiting, func(r *waveRequest) bool { return w.cores[r.holder] == nil })
	w.updateViews()
	for _, c := range w.cores {
		for _, id := range ids {
			c.MarkExited(w.now, Incarnation{ID: id, Boot: w.boots[id]})
		}
	}
}

func (w *waveCluster) updateViews() {
	var members []Member
	var onRing []heirs.Holder
	holder := func(id ring.Member) heirs.Holder { return heirs.Holder{ID: id, Seat: id, Boot: w.boots[id]} }
	tableOf := func(holders []heirs.Holder) *ring.Table {
		var names []ring.Member
		for _, h := range holders {
			names = append(names, h.ID)
		}
		return w.tables.table(names)
	}
	for _, id := range sortedKeys(w.cores) {
		members = append(members, Member{ID: id, Boot: w.boots[id], Draining: w.draining[id]})
		if !w.draining[id] {
			onRing = append(onRing, holder(id))
		}
	}
	for _, m := range members {
		v := View{Members: members, Table: tableOf(onRing)}
		if chosen := heirs.Of(holder(m.ID), onRing); len(chosen) > 0 {
			v.Heirs = tableOf(chosen)
		}
		w.cores[m.ID].View(w.now, v)
	}
}

// charge begins a sync request for one token at p's holder, if there is one.
func (w *waveCluster) charge(p int) {
	for _, id := range sortedKeys(w.cores) {
		if c := w.cores[id]; c.parts[p].state == holding && c.Decides(w.now) {
			r := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 1 << 20}, Cost: 1, Durability: bucket.Sync}
			if _, err := c.Store.Take(w.now, p, &r); err != nil {
				w.t.Fatal(err)
			}
			request := &waveRequest{Partition: ring.Partition(p), Key: "k", holder: id}
			request.Keeper(c)
			request.next = w.now + bucket.Instant(time.Duration(w.rng.IntN(4))*w.delay) // behind other batches
			w.waiting = append(w.waiting, request)
		}
	}
}

// commit advances r, and reports whether it has ended.
func (w *waveCluster) commit(r *waveRequest) bool {
	if w.now < r.next {
		return false
	}
	c := w.cores[r.holder]
	if r.batch == nil {
		if _, ok := r.Keeper(c); !ok {
			if c.parts[r.Partition].ownTerm == r.term { // otherwise it has moved away and back, and the caller retries
				w.failed++
			}
			return true
		}
		r.batch, r.next = new(NewBatch(c, w.now, []*SyncChange{&r.SyncChange})), w.now+bucket.Instant(w.delay)
		return false
	}
	out := r.batch.Out
	if r.batch = nil; out.Msg != nil && !w.deliver(r.holder, out).Confirms(r.Partition) {
		return false
	}
	w.confirmed[r.Partition]++
	return true
}

// step advances the clock with a few new requests. Drained nodes exit.
func (w *waveCluster) step(requests int) {
	for range requests {
		w.charge(w.rng.IntN(simPartitions))
	}
	w.waiting = slices.DeleteFunc(w.waiting, w.commit)
	w.advance(waveStep)
	w.delayFills()
	for p := range simPartitions {
		w.checkOlderCopies(p)
	}
	for _, id := range sortedKeys(w.cores) {
		if c := w.cores[id]; w.draining[id] && c.Drained() && !c.MustStay() {
			w.exit(id)
		}
	}
}

func (w *waveCluster) run(steps int) {
	for range steps {
		w.step(4)
	}
}

// delayFills lets later messages overtake full replicas, which arrive in any order.
func (w *waveCluster) delayFills() {
	w.overtaken = slices.DeleteFunc(w.overtaken, func(d delayed) bool {
		isDue := w.now.Sub(d.Sent) >= w.delay && w.rng.IntN(4) == 0
		if isDue {
			w.deliver(d.from, d.Envelope)
		}
		return isDue
	})
	w.inTransit = slices.DeleteFunc(w.inTransit, func(d delayed) bool {
		isFill := d.Msg.Kind == Replicate && len(d.Msg.Parts) > 0 && d.Msg.Parts[0].Chunks > 0
		if isFill {
			w.overtaken = append(w.overtaken, d)
		}
		return isFill
	})
}

// checkOlderCopies verifies that the old holders alone could restart p now: the newest term of which
// they know has a full copy among them, and its copies have all confirmed spend.
func (w *waveCluster) checkOlderCopies(p int) {
	var newest Term
	spend, isFull := map[Term]int64{}, map[Term]bool{}
	for id, c := range w.cores {
		if !strings.HasPrefix(string(id), "old") {
			continue
		}
		q := &c.parts[p]
		if q.state != absent {
			return
		}
		r := q.replica.get()
		newest = max(newest, r.Term(), q.floor.get().highest().Term)
		state, _ := c.Replicas.State(w.now, p, "k")
		spend[r.Term()], isFull[r.Term()] = max(spend[r.Term()], state.Debt), isFull[r.Term()] || r.FullSeq() > 0
	}
	if !isFull[newest] || spend[newest] < w.confirmed[p] {
		w.t.Fatalf("at %v, the old holders have %d of %d confirmed tokens in partition %d at term %d; full copy: %t",
			time.Duration(w.now), spend[newest], w.confirmed[p], p, newest, isFull[newest])
	}
}

// checkSpend verifies that all requests end, and that no partition starts cold or lacks confirmed spend.
func (w *waveCluster) checkSpend() {
	for range 8 * time.Second / waveStep {
		w.step(0)
	}
	served := 0
	for id, c := range w.cores {
		for p := range simPartitions {
			if c.parts[p].state != holding {
				continue
			}
			served++
			state, _ := c.Store.State(w.now, p, "k")
			if _, isCold := c.Store.Cold(p); isCold || state.Debt < w.confirmed[p] {
				w.t.Errorf("partition %d at %s: spend %d, confirmed %d, cold %t", p, id, state.Debt, w.confirmed[p], isCold)
			}
		}
	}
	if served != simPartitions || len(w.waiting) > 0 {
		w.t.Errorf("%d partitions are served, and %d requests still wait", served, len(w.waiting))
	}
}

var waveSeeds = flag.Uint64("wave-seeds", 80, "how many seeds TestSimWaves tries")

// resumingWaveSeed has a new holder that resumes after a rejected handoff.
const resumingWaveSeed = 7467

// New holders join one by one, possibly while an old one leaves, and may crash at any moment. The older
// holders that stay outnumber them, so no sync spend is lost.
func TestSimWaves(t *testing.T) {
	seeds := []uint64{resumingWaveSeed}
	for i := range *waveSeeds {
		seeds = append(seeds, *from+i)
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			size := 2 + int(seed%2)
			w := newWaveCluster(t, seed, size+2)
			w.delay = time.Duration(1+w.rng.IntN(3)) * waveStep
			pause := func() { w.run(w.rng.IntN(10 * int(w.delay/waveStep))) }
			w.run(20)
			var wave []ring.Member
			drainsAt := w.rng.IntN(2 * size)
			for k := range size {
				if k == drainsAt {
					w.drain(ring.Member(fmt.Sprint("old", w.rng.IntN(size+2))))
				}
				wave = append(wave, ring.Member(fmt.Sprint(string(rune('a'+w.rng.IntN(26))), "-new", k)))
				w.join(wave[k])
				pause()
			}
			if w.rng.IntN(4) == 0 { // a healthy release
				w.run(100)
				w.checkSpend()
				if w.failed > 0 {
					t.Errorf("%d requests failed", w.failed)
				}
				return
			}
			w.rng.Shuffle(size, func(i, j int) { wave[i], wave[j] = wave[j], wave[i] })
			first := 1 + w.rng.IntN(size)
			w.exit(wave[:first]...)
			pause()
			w.exit(wave[first:]...)
			w.checkSpend()
		})
	}
}

// newStalledWave returns a cluster in which x has handed partitions to y, whose pacer lets no full
// replica pass. It also returns those partitions.
func newStalledWave(t *testing.T) (w *waveCluster, moved []int) {
	w = newWaveCluster(t, 0, 3)
	w.join("x")
	w.advance(10 * time.Second)
	w.join("y2")
	x, y := w.cores["x"], w.cores["y2"]
	for p := range simPartitions {
		if x.parts[p].state == holding && y.rings.isTarget(p) {
			moved = append(moved, p)
		}
	}
	if len(moved) < 2 {
		t.Fatal("fewer than two partitions move between the new holders")
	}
	y.pacers.normal.left, y.MoveRate = -1<<30, 1
	return w, moved
}

// The sender's sync changes wait for the receiver's full replica, which therefore needs no request.
// It travels in one message, and is just as urgent after that is lost.
func TestHandoffInWaveIsReplicatedImmediately(t *testing.T) {
	w, moved := newStalledWave(t)
	for _, p := range moved {
		w.takeTokens(p, "k", 1)
	}
	sent := 0
	w.drop = func(from, _ ring.Member, m *Message) bool {
		if from != "y2" || m.Kind != Replicate {
			return false
		}
		if len(m.Parts)%2 != 0 {
			t.Errorf("a message has %d parcels, but each full replica has two", len(m.Parts))
		}
		sent++
		return sent == 1
	}
	w.settle()
	for p := range simPartitions {
		if q := &w.cores["y2"].parts[p]; q.state == holding && (q.replication.get().heir != nil) != slices.Contains(moved, p) {
			t.Errorf("partition %d has the heir %q; those from the wave are %v", p, q.replication.get().heir.name(), moved)
		}
	}
}

// After a failover, only a change lets a full replica bypass the pacer, whatever its durability.
func TestChangeExpeditesReplicaAfterFailover(t *testing.T) {
	for _, isSync := range []bool{true, false} {
		w, moved := newStalledWave(t)
		w.settle()
		w.exit("y2")
		x, p := w.cores["x"], moved[0]
		x.pacers.normal.left, x.MoveRate = -1<<30, 1
		w.settle()
		if q := &x.parts[p]; q.state != holding || q.replication.get().hasFullReplica() {
			t.Fatalf("partition %d has not failed over to x, or is replicated already", p)
		}
		heir := x.rings.heirOf(p)
		heir.resumeAt = w.now + bucket.Instant(4*waveStep) // a backoff
		if isSync {
			w.charge(p)
			x.feed.take(w.now, maxChanges) // so that no Tick sees the change
		} else {
			w.takeTokens(p, "k", 1)
		}
		for range 10 {
			w.step(0)
			if len(heir.urgent) > 1 {
				t.Fatalf("sync %t: the urgent partitions are %v", isSync, heir.urgent)
			}
		}
		state, _ := w.cores[heir.id].Replicas.State(w.now, p, "k")
		if !x.parts[p].replication.get().hasFullReplica() || state.Debt != 1 || len(w.waiting) > 0 {
			t.Errorf("sync %t: the heir has a spend of %d, and %d requests wait", isSync, state.Debt, len(w.waiting))
		}
	}
}

// A busy heir gets no further changes, and keeps the full replica that sync changes wait for.
func TestBusyHeirOfWaveKeepsItsFill(t *testing.T) {
	w, moved := newStalledWave(t)
	w.delay = 10 * waveStep
	y, p := w.cores["y2"], moved[0]
	for i := 0; !y.parts[p].replication.get().isFilling(); i++ {
		if i > 500 {
			t.Fatal("no full replica was sent")
		}
		w.step(0)
	}
	heir, fill := y.rings.heirOf(p), y.parts[p].replication.get().fillSeq
	heir.changing += maxChanging
	w.takeTokens(p, "k", 1)
	w.advance(2 * waveStep)
	if got := y.parts[p].replication.get().fillSeq; got != fill || heir.changing != maxChanging {
		t.Errorf("the full replica is %d, want %d; %d messages with changes are in flight", got, fill, heir.changing)
	}
	heir.changing -= maxChanging
	w.checkSpend()
	if state, _ := w.cores[heir.id].Replicas.State(w.now, p, "k"); state.Debt != 1 {
		t.Errorf("the heir has a spend of %d, want 1", state.Debt)
	}
}

// Sync changes wait only if an older holder could keep the replica, and none has it at this term.
func TestOnlyReplicasInWaveDelaySyncChanges(t *testing.T) {
	w, moved := newStalledWave(t)
	w.settle()
	y, p := w.cores["y2"], moved[0]
	heir, newer := y.rings.heirOf(p), y.members["x"]
	older := y.order[slices.IndexFunc(y.order, func(m *member) bool { return m != heir && m != newer })]
	for name, tt := range map[string]struct {
		replication
		waits bool
	}{
		"a newer former heir":              {replication{formerHeir: newer}, true},
		"an older former heir":             {replication{formerHeir: older}, false},
		"an older one from the last term":  {replication{formerHeir: older, isResumed: true}, true},
		"the heir from the last term":      {replication{formerHeir: heir, isResumed: true}, false},
		"no replica since a failover":      {replication{}, true},
		"no replica since the heir failed": {replication{heirSeq: 7}, false},
	} {
		y.parts[p].replication.set(tt.replication)
		if got := y.isConfinedToNewer(p); got != tt.waits {
			t.Errorf("%s: waiting is %t", name, got)
		}
	}
}

// Outside the newer half, no change waits for the next heir. One that cannot take changes gets another
// full replica instead, which includes them.
func TestBackloggedNextHeirGetsAnotherFill(t *testing.T) {
	for name, backlog := range map[string]func(*member){
		"idle":    nil,
		"busy":    func(m *member) { m.changing = maxChanging },
		"failing": func(m *member) { m.backoff.failures = 2 },
	} {
		w := newWaveCluster(t, 0, 4)
		c := w.holderOf(0)
		heir := c.rings.heirOf(0)
		former := c.order[slices.IndexFunc(c.order, func(m *member) bool { return m != heir && !c.rings.isNewer(m) })]
		c.parts[0].replication.set(replication{formerHeir: former, fillSeq: 7})
		if backlog != nil {
			backlog(heir)
		}
		keeper := c.replicaKeeper(0)
		if isQueued := slices.Contains(heir.replicas, 0); keeper != former || isQueued != (backlog != nil) {
			t.Errorf("%s: %s keeps the replica, and another one is queued: %t", name, keeper.id, isQueued)
		}
	}
}

// A release at the resumed term would outdate the former heir's replica, which still has the earlier one.
func TestResumedHolderReleasesNothingBeforeItsFill(t *testing.T) {
	w := newWaveCluster(t, 0, 4)
	c := w.cores["old0"]
	p := slices.IndexFunc(c.parts, func(q partition) bool { return q.state == holding })
	heir := c.rings.heirOf(p)
	other := c.order[slices.IndexFunc(c.order, func(m *member) bool { return m != heir })]
	before := c.parts[p].replication.get()
	c.parts[p].replication.set(replication{})
	c.parts[p].replication.edit().resume(before)
	if c.canRelease(other, p) {
		t.Error("a release is possible before the full replica")
	}
	c.queueReplica(p)
	if w.settle(); !c.canRelease(other, p) {
		t.Error("no release is possible after the full replica")
	}
}

// Of three holders, the sender and the receiver of a handoff are a quorum, but only until the sender is fenced.
func TestFencedSenderConfirmsNoHandedOffChange(t *testing.T) {
	for _, isFenced := range []bool{false, true} {
		w := newWaveCluster(t, 0, 3)
		c := w.cores["old0"]
		p := slices.IndexFunc(c.parts, func(q partition) bool { return q.state == absent })
		c.parts[p].receipt.edit().issue(outgoingHandoff{receiver: c.order[0], term: c.parts[p].term})
		notice := c.parts[p].receipt.edit().needNotice()
		if isFenced {
			c.fence.set(int64(w.now))
		}
		r := &Reply{Known: true}
		(&awaitedNotice{partition: ring.Partition(p), notice: notice}).await(c, w.now, r)
		if r.Confirms(ring.Partition(p)) == isFenced {
			t.Errorf("fenced %t: confirmed is %t", isFenced, isFenced)
		}
	}
}
