package quorum

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

const (
	modelTick      = 100 * time.Millisecond
	modelExtension = 4 * time.Second
)

// A fenceModel has one holder with an extended fence, the subject, and voters that join, leave,
// restart and lose contact with it. Their views never agree, so only their reports can end a wait.
type fenceModel struct {
	*chaosCluster
	subject     *node
	servesUntil bucket.Instant // the subject's deadline
	maxDelay    time.Duration
	inTransit   []transit

	deaf, mute map[*node]bool // the subject's messages do not reach it, or its own do not reach the subject
	dropped    map[*node]bool // its view lacks the subject
	rolledBack map[*node]bool // its release has no extensions
	joined     int
}

type transit struct {
	arrival bucket.Instant
	deliver func()
}

func newFenceModel(seed uint64) *fenceModel {
	m := &fenceModel{
		chaosCluster: newChaosCluster(seed),
		deaf:         map[*node]bool{}, mute: map[*node]bool{}, dropped: map[*node]bool{}, rolledBack: map[*node]bool{},
	}
	m.subject = m.nodes[0]
	m.subject.table.fences.own.anticipated = modelExtension
	m.subject.table.fences.own.updateRequest()
	m.updateViews()
	for m.subject.table.fences.Own() != modelExtension {
		m.tick(nil)
	}
	return m
}

func (m *fenceModel) others() []*node { return slices.Clone(m.nodes[1:]) }

func (m *fenceModel) updateViews() {
	for _, n := range m.nodes {
		var view []Peer
		for _, o := range m.nodes {
			isHidden := o == m.subject && m.dropped[n]
			if !isHidden {
				view = append(view, o.Peer)
			}
		}
		n.table.View(m.now, view)
	}
}

// send calls deliver once a message has arrived at a node that has the sender in its view.
func (m *fenceModel) send(from, to *node, deliver func()) {
	if from == m.subject && m.deaf[to] || to == m.subject && m.mute[from] {
		return
	}
	sender, receiver := from.Peer, to.table
	m.inTransit = append(m.inTransit, transit{m.now + bucket.Instant(m.rng.Int64N(int64(m.maxDelay)+1)), func() {
		if to.table == receiver && to.sees(sender) && slices.Contains(m.nodes, to) {
			deliver()
		}
	}})
}

func (m *fenceModel) statusOf(from, to *node) string {
	if m.rolledBack[from] {
		from.table.fences = Fences{table: from.table}
		from.table.roster.all[to.ID].status.acks = nil
	}
	return from.agreement.Status(to.ID)
}

func (m *fenceModel) sendHeartbeat(from, to *node) {
	sent, sender, status := m.now, from.table, m.statusOf(from, to)
	m.send(from, to, func() {
		to.table.fences.OnAck(m.now, from.ID)
		to.agreement.Observe(m.now, from.ID, status)
		response := m.statusOf(to, from)
		m.send(to, from, func() {
			if from.table == sender {
				from.agreement.Observe(m.now, to.ID, response)
				from.agreement.ConfirmHeartbeat(m.now, to.ID, sent, response)
			}
		})
	})
}

// tick advances the cluster, and calls onLapse, if not nil, for each node that stops waiting.
func (m *fenceModel) tick(onLapse func(*node)) {
	m.now += bucket.Instant(modelTick)
	for _, n := range m.nodes {
		wasWaiting := n.table.fences.othersMayDecide()
		m.sync(n)
		n.agreement.Advance(m.now, Local{IsDrained: n.Draining, MayExtend: true})
		if wasWaiting && !n.table.fences.othersMayDecide() && onLapse != nil {
			onLapse(n)
		}
		for _, to := range m.nodes {
			if to != n && n.sees(to.Peer) {
				m.sendHeartbeat(n, to)
			}
		}
	}
	var later []transit
	for len(m.inTransit) > 0 { // responses are appended
		t := m.inTransit[0]
		m.inTransit = m.inTransit[1:]
		if t.arrival > m.now {
			later = append(later, t)
			continue
		}
		t.deliver()
	}
	m.inTransit = later
	if t := m.subject.table; t.fences.own.granted > 0 {
		m.servesUntil = max(m.servesUntil, t.electorate.ConfirmedAt(nil)+bucket.Instant(modelExtension))
	}
	if i := slices.IndexFunc(m.nodes, func(n *node) bool { return n.Draining && !n.table.self.counts }); i >= 0 {
		m.nodes = slices.Delete(m.nodes, i, i+1)
		m.updateViews()
	}
}

func (m *fenceModel) run(d time.Duration, onLapse func(*node)) {
	for range d / modelTick {
		m.tick(onLapse)
	}
}

// join adds a holder that the subject cannot reach.
func (m *fenceModel) join() *node {
	m.joined++
	n := &node{ID: ring.Member(fmt.Sprint("n", m.joined))}
	n.start(m.now)
	n.table.Join(m.now)
	m.nodes, m.deaf[n], m.mute[n], m.dropped[n] = append(m.nodes, n), true, true, true
	m.updateViews()
	return n
}

// drain makes n leave, unless fewer than two voters would stay besides the subject.
func (m *fenceModel) drain(n *node) {
	staying := slices.DeleteFunc(m.others(), func(o *node) bool { return o.Draining || !o.table.self.counts })
	n.Draining = n.Draining || len(staying) > 2 && slices.Contains(staying, n)
	m.updateViews()
}

// injectFault cuts or repairs links to the subject, or changes the voters.
func (m *fenceModel) injectFault() {
	others := m.others()
	n := others[m.rng.IntN(len(others))]
	switch m.rng.IntN(9) {
	case 0, 1, 2:
		for _, o := range others {
			m.deaf[o], m.mute[o] = m.rng.IntN(3) == 0, m.rng.IntN(6) == 0
			m.dropped[o] = m.deaf[o] || m.mute[o]
		}
	case 3:
		m.deaf[n], m.dropped[n] = true, true
	case 4, 5: // those that the subject still reaches go away, and take their knowledge with them
		for _, o := range slices.DeleteFunc(others, func(o *node) bool { return m.dropped[o] }) {
			m.drain(o)
		}
	case 6, 7:
		for _, o := range slices.DeleteFunc(others, func(o *node) bool { return m.dropped[o] && o != n }) {
			o.saved = record{set: o.table.set, vote: o.agreement.acceptor.vote}.encode()
			o.start(m.now)
			m.deaf[o], m.dropped[o], m.rolledBack[o] = true, true, m.rng.IntN(4) == 0
		}
	case 8:
		m.join()
	}
	m.updateViews()
}

// No node stops waiting for an extended fence while its owner may serve.
func TestExtensionOutlastsEveryQuorumAck(t *testing.T) {
	lapses := 0
	for seed := range uint64(60) {
		m := newFenceModel(seed)
		m.maxDelay = time.Duration(seed%3) * 200 * time.Millisecond
		onLapse := func(n *node) {
			if m.rolledBack[n] {
				return
			}
			lapses++
			if m.now < m.servesUntil {
				t.Fatalf("seed %d: %s stops waiting %v early", seed, n.ID, m.servesUntil.Sub(m.now))
			}
		}
		for range 5 {
			m.injectFault()
			m.run(time.Duration(m.rng.Int64N(int64(modelExtension))), onLapse)
		}
		m.run(modelExtension, onLapse)
	}
	if lapses < 30 {
		t.Errorf("only %d waits ended", lapses)
	}
}

// All holders, old and new, stop waiting one extension after its owner fell silent, however the views
// and voters change meanwhile.
func TestRolloutDoesNotPostponeExtensionDeadline(t *testing.T) {
	for seed := range uint64(20) {
		m := newFenceModel(seed)
		for _, n := range m.others()[:seed%3] {
			m.drain(n)
		}
		m.run(time.Second, nil)
		for _, n := range m.others() {
			m.deaf[n], m.mute[n] = true, true
		}
		// Voters report a member once it has been silent for a normal fence, so the set may change
		// unreported before that.
		deadline := m.now + bucket.Instant(m.subject.table.config.Fence+modelExtension+modelExtension/32+4*modelTick)
		deadline += bucket.Instant(time.Duration(seed%2) * modelExtension)
		for m.now < deadline {
			others := m.others()
			switch dice := m.rng.IntN(12); {
			case dice == 0 && len(others) < 7 && deadline.Sub(m.now) > time.Second:
				m.join()
			case dice == 1:
				m.drain(others[0])
			case dice < 4: // some drop it long before the others
				m.dropped[others[0]] = true
			}
			for _, n := range others {
				m.dropped[n] = m.dropped[n] || deadline.Sub(m.now) <= 4*modelTick
			}
			m.updateViews()
			m.tick(func(n *node) {
				if m.now < m.servesUntil {
					t.Fatalf("seed %d: %s stops waiting %v early", seed, n.ID, m.servesUntil.Sub(m.now))
				}
			})
		}
		for _, n := range m.others() {
			if n.table.fences.othersMayDecide() {
				t.Errorf("seed %d: %s still waits, after %d joins and %d sets", seed, n.ID, m.joined, n.table.set.Number)
			}
		}
	}
}

// Each node's clock starts at zero, so an inherited bound may be negative.
func TestNewHolderInheritsBoundFromBeforeItsStart(t *testing.T) {
	m, peer, _ := silentSubject()
	n := m.join()
	m.now = 1
	for _, v := range peer.voters[1:] {
		from := m.nodes[slices.IndexFunc(m.nodes, func(o *node) bool { return o.ID == v.ID })]
		status := from.agreement.Status(n.ID)
		n.agreement.Observe(m.now, from.ID, status)
		n.agreement.ConfirmHeartbeat(m.now, from.ID, bucket.Instant(modelExtension), status)
	}
	subject := n.table.roster.all[m.subject.ID]
	if f := &n.table.fences; f.hasLapsed(bucket.Instant(time.Second), subject) || !f.hasLapsed(bucket.Instant(3*time.Second), subject) {
		t.Errorf("the wait does not end about 2 s after the node's start: %+v", subject.extension)
	}
}

// Releases before the reports stop reading after silentFor.
func TestAckReportsFollowOlderFields(t *testing.T) {
	for _, silentFor := range []time.Duration{0, time.Second} {
		s := status{silentFor: silentFor, acks: []ackReport{{"a", time.Second, time.Minute, true}, {id: "b"}}}
		r := newReader(string(s.appendBody(nil)))
		got := r.status()
		if r.Failed || got.silentFor != silentFor || !slices.Equal(got.acks, s.acks) {
			t.Errorf("read %+v, want %+v", got, s)
		}
		older := status{silentFor: silentFor}
		if prefix := older.appendBody(nil); silentFor > 0 && !slices.Equal(s.appendBody(nil)[:len(prefix)], prefix) {
			t.Errorf("the reports change the fields before them: %q", s.appendBody(nil))
		}
	}
}

// silentSubject returns a model whose voters have just reported two seconds without the subject, the
// table of one of them, and the subject in it.
func silentSubject() (m *fenceModel, t *Table, subject *member) {
	m = newFenceModel(0)
	for _, n := range m.others() {
		m.deaf[n], m.dropped[n] = true, true
	}
	m.updateViews()
	m.run(2*time.Second, nil)
	t = m.nodes[1].table
	return m, t, t.roster.all[m.subject.ID]
}

// The reports carry a bound into a new set only if they cover everybody who may have voted meanwhile.
func TestOnlyCompleteReportsCarryBoundForward(t *testing.T) {
	for name, tt := range map[string]struct {
		next      func(m *fenceModel, t *Table) *Set
		isCarried bool
	}{
		"a voter leaves":    {func(_ *fenceModel, t *Table) *Set { return t.set.without("e") }, true},
		"a set was skipped": {func(_ *fenceModel, t *Table) *Set { return t.set.without("e").without("d") }, false},
		"the reports are for another set": {func(_ *fenceModel, t *Table) *Set {
			t.roster.all["c"].status.digest, t.roster.all["d"].status.digest = "", ""
			return t.set.without("e")
		}, false},
		"a voter restarted after the reports": {func(m *fenceModel, t *Table) *Set {
			m.now++
			m.nodes[4].start(m.now)
			m.updateViews()
			return t.set.with(Voter{"e", m.nodes[4].Boot, true})
		}, false},
		"an unseen holder joins": {func(_ *fenceModel, t *Table) *Set { return t.set.with(Voter{"f", 2, true}) }, false},
	} {
		m, table, subject := silentSubject()
		next := tt.next(m, table)
		m.now++
		table.fences.carryForward(m.now, next)
		if age := m.now.Sub(subject.extension.earlierAck); (age > time.Second) != tt.isCarried {
			t.Errorf("%s: the bound is %v ago", name, age)
		}
	}
}

// A node waits for a member that it has heard itself, whatever the other voters report.
func TestOwnContactOverridesReports(t *testing.T) {
	m, table, subject := silentSubject()
	subject.statusAt = m.now
	if table.fences.onStatus(subject); subject.extension.earlierAck != m.now {
		t.Error("a requested extension has a bound from before the request")
	}
	table.fences.OnAck(m.now, subject.ID)
	if m.run(modelExtension, nil); !table.fences.othersMayDecide() {
		t.Error("the wait ends less than an extension after the node's own acknowledgment")
	}
	if m.run(time.Second, nil); table.fences.othersMayDecide() {
		t.Error("the wait does not end")
	}
}

// A voter whose wait is over, or that never had one, still reports to those that wait.
func TestVotersReportOnRequest(t *testing.T) {
	m, table, subject := silentSubject()
	for _, n := range m.nodes[2:] {
		n.table.roster.all[subject.ID].extension = peerExtension{isKnown: true}
	}
	if m.run(modelExtension-time.Second, nil); table.fences.othersMayDecide() {
		t.Error("the last node waits for ever")
	}
	if m.run(reportFor+time.Second, nil); len(table.roster.all["c"].status.acks) > 0 {
		t.Errorf("the reports continue: %+v", table.roster.all["c"].status.acks)
	}
}

// A new holder waits for a voter that it has never seen until that one's fence ends, and no longer.
func TestNewHolderInheritsRemainingFence(t *testing.T) {
	for _, joinAfter := range []time.Duration{modelTick, 500 * time.Millisecond, 3 * time.Second} {
		for _, joiners := range []int{1, 3} {
			m := newFenceModel(0)
			f := &m.subject.table.fences
			f.Anticipate(false)
			m.run(time.Second, nil)
			for _, n := range m.others() {
				m.deaf[n], m.dropped[n] = true, true
			}
			m.updateViews()
			fencedAt := m.subject.table.electorate.ConfirmedAt(nil) + bucket.Instant(f.Own())
			m.run(joinAfter, nil)
			var n *node
			for range joiners {
				n = m.join()
			}
			latest := max(fencedAt, m.now) + bucket.Instant(3*modelTick)
			for m.tick(nil); n.table.OthersMayDecide(m.now); {
				m.tick(nil)
			}
			if m.now < fencedAt || m.now > latest {
				t.Errorf("the last of %d holders that join after %v waits until %v after the fence", joiners, joinAfter, m.now.Sub(fencedAt))
			}
		}
	}
}

// Voters that restart have forgotten their acknowledgments, so their reports must not end each other's wait.
func TestRestartedVotersOutwaitFenceThatTheyGranted(t *testing.T) {
	m := newFenceModel(0)
	f, granters := &m.subject.table.fences, m.nodes[1:3]
	f.Anticipate(false)
	m.run(time.Second, nil)
	for _, n := range m.nodes[3:] {
		m.deaf[n], m.dropped[n] = true, true
	}
	m.updateViews()
	m.run(3*time.Second, nil)
	fencedAt := m.subject.table.electorate.ConfirmedAt(nil) + bucket.Instant(f.Own())
	for _, n := range granters {
		n.saved = record{set: n.table.set, vote: n.agreement.acceptor.vote}.encode()
		n.start(m.now)
		m.deaf[n], m.dropped[n] = true, true
	}
	m.updateViews()
	for m.tick(nil); m.now < fencedAt; m.tick(nil) {
		for _, n := range granters {
			if !n.table.OthersMayDecide(m.now) {
				t.Fatalf("%s stops waiting %v early", n.ID, fencedAt.Sub(m.now))
			}
		}
	}
	if granters[0].table.self.voter.Boot != granters[0].Boot {
		t.Error("the restarted voter was not readmitted in time, so its reports were never trusted")
	}
}

// Unasked reports go only to new holders, only about absent voters, and only once about each.
func TestUnaskedReportsAreFew(t *testing.T) {
	m, table, _ := silentSubject() // its extension has the subject reported anyway
	joiner := m.join()
	to := table.roster.all[joiner.ID]
	for _, absent := range []int{0, 1, 3 * maxUnasked} {
		set := table.set
		for i := range absent {
			set = set.with(Voter{ID: ring.Member(fmt.Sprint("absent", i)), Boot: 1})
		}
		table.setVoters(m.now, set)
		if got, want := len(table.fences.reportsFor(to)), min(1+absent, maxUnasked); got != want {
			t.Errorf("with %d more absent voters, a new holder gets %d reports, want %d", absent, got, want)
		}
	}
	for name, other := range map[string]*member{"an old holder": table.roster.all["c"], "a new gateway": {Peer: Peer{Gateway: true}, since: m.now}} {
		if got := table.fences.reportsFor(other); len(got) != 1 {
			t.Errorf("%s gets %+v, want only the report on the extension", name, got)
		}
	}
}

// Reports are about a voter's own fence. Its renounced vote may still extend the fences of others.
func TestReportsDoNotShortenWaitAfterRenouncement(t *testing.T) {
	m, _, _ := silentSubject()
	n := m.join()
	m.tick(nil)
	subject, end := n.table.roster.all[m.subject.ID], m.now+bucket.Instant(n.table.config.Fence)
	n.table.forgetRenounced(m.now, subject)
	if n.table.fences.inheritFences(); subject.fencedAt < end {
		t.Errorf("the wait ends %v early", end.Sub(subject.fencedAt))
	}
}

// An assumed fence counts as an acknowledgment only while it lasts, or it would postpone the end of an extension.
func TestOnlyPendingAssumedFenceIsReported(t *testing.T) {
	m, table, subject := silentSubject()
	for _, tt := range []struct {
		isUnseen bool
		left     bucket.Instant
		isAck    bool
	}{{true, 1, true}, {true, 0, false}, {false, 1, false}} {
		subject.isUnseen, subject.fencedAt = tt.isUnseen, m.now+tt.left
		if isAck := table.fences.ownLastAck(subject) > subject.lastAck; isAck != tt.isAck {
			t.Errorf("%+v: reported as an acknowledgment: %t", tt, isAck)
		}
	}
}
