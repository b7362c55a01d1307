package core

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A lab has a few cores without faults or delays, for tests of a single rule. Messages arrive at the next step unless a test
// drops them. All cores have the same clock.
type lab struct {
	t      *testing.T
	now    bucket.Instant
	tables *simTables
	cores  map[ring.Member]*Core
	sees   map[ring.Member][]Member
	drop   func(from, to ring.Member, m *Message) bool // reports which messages to drop; nil drops none
	lose   func(from, to ring.Member, m *Message) bool // reports which messages lose their replies; nil loses none
	sent   []string                                    // all messages but beats
	most   int                                         // size of the largest message or reply in bytes
}

// newLab starts nodes that see each other.
func newLab(t *testing.T, ids ...ring.Member) *lab {
	t.Helper()
	l := &lab{t: t, now: bucket.Instant(time.Second), tables: newTables(), cores: map[ring.Member]*Core{}, sees: map[ring.Member][]Member{}}
	for i, id := range ids {
		l.start(id, i == 0)
	}
	l.setMembers(ids...)
	l.settle()
	return l
}

// start starts a node. If the name begins with a capital letter, the node is a gateway.
func (l *lab) start(id ring.Member, founder bool) *Core {
	l.t.Helper()
	c, err := New(Config{Founder: founder, Gateway: isGate(id), Self: id, Boot: 1, Store: simStore(), Replicas: simStore(), Partitions: simPartitions})
	if err != nil {
		l.t.Fatal(err)
	}
	l.cores[id] = c
	return c
}

func isGate(id ring.Member) bool { return id[0] >= 'A' && id[0] <= 'Z' }

// setMembers makes these nodes see each other and nobody else. A node whose name begins with "-" is leaving.
func (l *lab) setMembers(ids ...ring.Member) {
	l.t.Helper()
	var members []Member
	for _, id := range ids {
		name := ring.Member(strings.TrimPrefix(string(id), "-"))
		members = append(members, Member{ID: name, Boot: 1, Draining: name != id, Gateway: isGate(name)})
	}
	for _, m := range members {
		l.sees[m.ID] = members
		l.updateView(m.ID)
	}
}

// updateView gives a node a view of its members in l.sees.
func (l *lab) updateView(self ring.Member) {
	l.t.Helper()
	v := View{Members: l.sees[self]}
	var names, others []ring.Member
	for _, m := range v.Members {
		if m.Draining || m.Gateway || m.ID == l.cores[self].SteppedDown() {
			continue
		}
		names = append(names, m.ID)
		if m.ID != self {
			others = append(others, m.ID)
		}
	}
	slices.Sort(names)
	slices.Sort(others)
	v.Table = l.tables.table(names)
	if len(others) > 0 {
		v.Heirs = l.tables.table(others)
	}
	l.cores[self].View(l.now, v)
}

// advance lets time pass, tick by tick.
func (l *lab) advance(d time.Duration) {
	for end := l.now + bucket.Instant(d); l.now < end; l.now += bucket.Instant(20 * time.Millisecond) {
		for _, id := range keysOf(l.cores) {
			l.cores[id].Tick(l.now)
		}
		l.exchange()
	}
}

// settle lets enough time pass for everything that is due.
func (l *lab) settle() { l.advance(3 * time.Second) }

// exchange delivers all messages and their replies, until there are no more.
func (l *lab) exchange() {
	for more := true; more; {
		more = false
		for _, id := range keysOf(l.cores) {
			for _, o := range l.cores[id].Outbox() {
				more = true
				l.deliver(id, o)
			}
		}
	}
}

func (l *lab) deliver(from ring.Member, o Out) {
	to := l.cores[o.To]
	if o.Msg.Kind != Beat {
		l.sent = append(l.sent, fmt.Sprintf("%s to %s: %s", from, o.To, o.Msg.Kind.name()))
	}
	if to == nil || l.drop != nil && l.drop(from, o.To, o.Msg) {
		l.cores[from].Done(l.now, o, nil)
		return
	}
	b := o.Msg.Append(nil)
	msg, err := ReadMessage(b)
	if err != nil {
		l.t.Fatal(err)
	}
	r := to.Tell(l.now, from, msg).Append(nil)
	l.most = max(l.most, len(b), len(r))
	if l.lose != nil && l.lose(from, o.To, o.Msg) {
		l.cores[from].Done(l.now, o, nil)
		return
	}
	reply, err := ReadReply(r)
	if err != nil {
		l.t.Fatal(err)
	}
	l.cores[from].Done(l.now, o, reply)
}

// name returns the name of k in the transcripts of tests.
func (k Kind) name() string {
	return [...]string{"beat", "claim", "handoff", "fetch", "replicate", "release", "merge"}[k]
}

// cut drops all messages between nodes on different sides.
func (l *lab) cut(sides ...[]ring.Member) {
	side := map[ring.Member]int{}
	for i, ids := range sides {
		for _, id := range ids {
			side[id] = i
		}
	}
	l.drop = func(from, to ring.Member, _ *Message) bool { return side[from] != side[to] }
}

// holders returns, for each partition in order, the names of the nodes that decide on it, or "-" if no node does.
func (l *lab) holders() string {
	var b strings.Builder
	for p := range simPartitions {
		who := ""
		for _, id := range keysOf(l.cores) {
			if c := l.cores[id]; c.parts[p].state == holding && c.Decides(l.now) {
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

// countHeld returns how many partitions each node decides on, such as "a:3 b:2".
func (l *lab) countHeld() string {
	var of []string
	for _, id := range keysOf(l.cores) {
		c := l.cores[id]
		held := 0
		if c.Decides(l.now) {
			held = c.Held()
		}
		of = append(of, fmt.Sprintf("%s:%d", id, held))
	}
	return strings.Join(of, " ")
}

// takeTokens takes tokens of a key from the holder of its partition, and reports whether they were allowed.
func (l *lab) takeTokens(part int, key string, cost int64) bool {
	l.t.Helper()
	for _, id := range keysOf(l.cores) {
		c := l.cores[id]
		if c.parts[part].state != holding || !c.Decides(l.now) {
			continue
		}
		d, err := c.Store.Take(l.now, part, &bucket.Request{Key: key, Limit: bucket.Limit{Burst: 10}, Cost: cost})
		if err != nil {
			l.t.Fatal(err)
		}
		return d.Allowed
	}
	l.t.Fatalf("nobody decides on partition %d", part)
	return false
}
