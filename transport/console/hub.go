package console

import (
	"cmp"
	"context"
	"maps"
	"math/bits"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/ring"
)

const (
	// linger is how long the members are asked after the last client has gone, so that the history survives a reload
	// of the page.
	linger = 30 * time.Second

	eventsKept  = 500              // events
	samplesKept = 300              // points of the chart: five minutes, at one a second
	goneFor     = 45 * time.Second // how long a member that has gone is shown
	hotShown    = 50               // keys
	rateOver    = 3 * time.Second  // period over which rates are averaged
	askMost     = 2 * time.Second  // longest wait for the members' reports
	minGap      = 100 * time.Millisecond
)

// A hub polls the members while a client is watching, and serves the result to all clients.
type hub struct {
	config Config
	closed <-chan struct{} // closed when the console is closed

	mu        sync.Mutex
	listeners int           // guarded by mu
	running   bool          // guarded by mu
	wanted    time.Time     // when a client last watched; guarded by mu
	more      chan struct{} // closed when there is an update; guarded by mu
	state     *State        // with the hot keys; nil at first; guarded by mu
	serial    uint64        // serial number of the field state; guarded by mu
	events    []Told        // the last eventsKept events; guarded by mu
	lastEvent uint64        // serial number of the newest event; guarded by mu
	samples   []Sample      // the last samplesKept samples; guarded by mu

	// Only run uses the fields below.
	seen    map[ring.Member]*seen
	holders []ring.Member // holder of each partition, "" for none; nil at first
	kinds   map[ring.Member]cluster.EventKind

	schedulers schedulerHistory
}

// The type seen holds a member's data from the previous poll.
type seen struct {
	boot    uint64
	after   uint64 // Seq of the last event
	samples []counted
	last    Member
	at      time.Time // when it was last a member
}

type counted struct {
	at time.Time
	d  cluster.Decisions
}

func newHub(c Config, closed <-chan struct{}) *hub {
	return &hub{config: c, closed: closed, more: make(chan struct{}), seen: map[ring.Member]*seen{}, kinds: map[ring.Member]cluster.EventKind{}}
}

// listen counts a new client and reports whether there is room for it. If so, the caller has to call leave at the
// end.
func (h *hub) listen() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.listeners >= h.config.MaxListeners {
		return false
	}
	h.listeners++
	h.ensureRunning()
	return true
}

func (h *hub) leave() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.listeners--
	h.wanted = time.Now()
}

// ensureRunning starts the goroutine run unless it is running. The goroutine ends when h is closed, or when no client
// has watched for the duration linger. The caller holds mu.
func (h *hub) ensureRunning() {
	h.wanted = time.Now()
	if h.running {
		return
	}
	select {
	case <-h.closed:
		return
	default:
	}
	h.running = true
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		defer stop()
		h.run(ctx)
	}()
	go func() {
		select {
		case <-h.closed:
			stop()
		case <-ctx.Done():
		}
	}()
}

// isNeeded reports whether a client is watching, or was a moment ago. If not, it marks the goroutine run as stopped.
func (h *hub) isNeeded() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.running = h.listeners > 0 || time.Since(h.wanted) < linger
	return h.running
}

// run polls the members at intervals, and at once when the node reports an event.
func (h *hub) run(ctx context.Context) {
	news := make(chan struct{}, 1)
	following, stop := context.WithCancel(ctx)
	var follows sync.WaitGroup
	follows.Go(func() { h.followEvents(following, news) })
	defer follows.Wait()
	defer stop()
	for _, m := range h.seen {
		m.samples = nil // a rate since the last viewer left would not be current
	}
	for first := true; ctx.Err() == nil && h.isNeeded(); first = false {
		began := time.Now()
		busy := h.poll(ctx)
		wait := h.config.Every
		if busy || first { // rates need a second poll
			wait /= 4
		}
		timer := time.NewTimer(max(wait-time.Since(began), minGap))
		select {
		case <-ctx.Done():
		case <-timer.C:
		case <-news:
			pause := time.NewTimer(minGap) // events mostly come in groups
			select {
			case <-pause.C:
			case <-ctx.Done():
			}
		}
		timer.Stop()
	}
	if ctx.Err() != nil {
		h.mu.Lock()
		h.running = false
		h.mu.Unlock()
	}
}

// followEvents sends a value to the channel news whenever the node itself has an event.
func (h *hub) followEvents(ctx context.Context, news chan<- struct{}) {
	f := h.config.Node.Follow(0)
	for {
		if _, _, err := f.Next(ctx); err != nil {
			return
		}
		select {
		case news <- struct{}{}:
		default:
		}
	}
}

// poll asks all members once and publishes the result. It reports whether partitions move.
func (h *hub) poll(ctx context.Context) (busy bool) {
	status := h.config.Node.Status()
	s := &State{At: time.Now().UTC(), Node: status.Node, Label: status.Label, Ring: status.Ring, Epoch: status.Epoch, Policies: status.Policies}
	ctx, cancel := context.WithTimeout(ctx, askMost)
	defer cancel()
	reports, err := h.config.Node.Reports(ctx, h.questionFor)
	if err != nil {
		h.publish(s, nil)
		return true
	}
	s.Ready = true
	told := h.newEvents(status.Node, reports)
	h.fillMembers(s, status, reports)
	h.fillPartitions(s, reports)
	s.Hot = mergeHot(reports)
	s.HotCount = len(s.Hot)
	s.schedulers = h.schedulers.merge(time.Now(), reports)
	h.publish(s, told)
	return s.Moving > 0 || len(s.Moves) > 0
}

// questionFor returns the question for the member id.
func (h *hub) questionFor(id ring.Member) cluster.Question {
	q := cluster.Question{Hot: hotShown, Holds: true, Events: true, Schedulers: true}
	if m := h.seen[id]; m != nil {
		q.Boot, q.After = m.boot, m.after
	}
	return q
}

// newEvents returns the events since the last poll. It takes events about the membership from self only, and events
// about partitions from all members.
func (h *hub) newEvents(self ring.Member, reports []cluster.Report) []Told {
	var told []Told
	for i := range reports {
		r := &reports[i]
		if r.Err != "" {
			continue
		}
		m := h.seen[r.Node]
		if m == nil {
			m = &seen{}
			h.seen[r.Node] = m
		}
		if m.boot != r.Boot {
			m.boot, m.after, m.samples = r.Boot, 0, nil
		}
		for _, ev := range r.Events {
			m.after = ev.Seq
			ev.Node = r.Node
			if ev.Kind.IsMembership() {
				if r.Node != self {
					continue
				}
				h.kinds[ev.Member] = ev.Kind
			}
			told = append(told, Told{ev, Sentence(ev)})
		}
	}
	slices.SortStableFunc(told, func(a, b Told) int { return a.At.Compare(b.At) })
	return told
}

// fillMembers fills in the members, those that are missing, and those that left a short while ago.
func (h *hub) fillMembers(s *State, status cluster.Status, reports []cluster.Report) {
	now := time.Now()
	said := map[ring.Member]*cluster.Report{}
	for i := range reports {
		said[reports[i].Node] = &reports[i]
	}
	here := map[ring.Member]bool{}
	for i := range status.Members {
		of := &status.Members[i]
		here[of.ID] = true
		m := Member{ID: of.ID, Role: of.Role, Self: of.Self, Targets: of.Partitions, Policy: of.Policy, Peer: of.Peer, Gossip: of.Gossip}
		r := said[of.ID]
		if r == nil { // it joined between two polls
			r = &cluster.Report{Node: of.ID, Err: "just joined or left", Silent: true}
		}
		known := h.seen[of.ID]
		if known == nil {
			known = &seen{}
			h.seen[of.ID] = known
		}
		if r.Err == "" {
			m.Version, m.Held, m.Wanted, m.Keys, m.Reserved = r.Version, r.Partitions, r.Wanted, r.Keys, r.Reserved
			m.Leases, m.Evicted, m.Uptime, m.Policy = r.Leases, r.Evicted, r.Uptime, r.Policy
			m.Rates, m.Peers = known.updateRates(now, r.Decisions)
			s.Unknown += r.Unknown
			if r.JournalFails {
				s.JournalFails++
			}
		}
		m.Health, m.Why = healthOf(of, r)
		known.last, known.at = m, now
		s.Rates = s.Rates.plus(m.Rates)
		s.Members = append(s.Members, m)
	}
	for _, id := range status.Missing { // also those that disappeared while the hub did not poll
		if here[id] {
			continue
		}
		if h.seen[id] == nil {
			h.seen[id] = &seen{last: Member{ID: id, Role: cluster.RoleHolder}}
		}
		h.seen[id].at = now
	}
	for id, known := range h.seen {
		switch {
		case here[id]:
		case now.Sub(known.at) > goneFor:
			delete(h.seen, id)
			delete(h.kinds, id)
		default:
			s.Members = append(s.Members, departed(known.last, h.kinds[id]))
		}
	}
	slices.SortFunc(s.Members, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
}

// departed returns m as a member that has gone.
func departed(m Member, kind cluster.EventKind) Member {
	g := Member{ID: m.ID, Role: m.Role, Version: m.Version, Health: Dead, Why: "disappeared without leaving", Policy: m.Policy, Peer: m.Peer, Gossip: m.Gossip}
	if kind == cluster.EventLeft || kind == cluster.EventDraining {
		g.Health, g.Why = Left, "left the cluster"
	}
	return g
}

// healthOf returns the health of a member and the reason, by the membership and the member's report.
func healthOf(of *cluster.MemberStatus, r *cluster.Report) (Health, string) {
	switch {
	case r.Err != "" && r.Silent:
		return Silent, "not responding: " + r.Err
	case r.Err != "":
		return Unknown, r.Err
	case of.Draining && r.Partitions == 0:
		return Draining, "finishing requests in progress before leaving"
	case of.Draining:
		return Draining, "handing off its partitions before leaving"
	case r.SteppedDown:
		return SteppedDown, "holds no keys because of its disk or a broken link"
	case !r.Ready:
		return Joining, "not ready yet"
	case of.Role == cluster.RoleHolder && !r.Deciding:
		return Cut, "lost quorum and stopped deciding"
	case r.RejectedReload != "":
		return ReloadRejected, r.RejectedReload
	case r.Wanted > 0:
		return Moving, formatPartitions(r.Wanted) + " incoming"
	}
	return Well, ""
}

// updateRates records the counts of a member and returns their rates per second.
func (m *seen) updateRates(now time.Time, d cluster.Decisions) (rates Rates, peers float64) {
	m.samples = append(m.samples, counted{now, d})
	for len(m.samples) > 2 && now.Sub(m.samples[1].at) >= rateOver {
		m.samples = slices.Delete(m.samples, 0, 1)
	}
	from := m.samples[0]
	past := now.Sub(from.at).Seconds()
	if past < 0.05 {
		return Rates{}, 0
	}
	a1, d1, g1 := d.Sum()
	a0, d0, g0 := from.d.Sum()
	per := func(now, then uint64) float64 { return max(float64(now)-float64(then), 0) / past }
	return Rates{per(a1, a0), per(d1, d0), per(g1, g0)}, per(d.Peers.Total(), from.d.Peers.Total())
}

// fillPartitions fills in the holders of partitions, and their changes.
func (h *hub) fillPartitions(s *State, reports []cluster.Report) {
	members, targets := h.config.Node.Targets()
	s.Partitions = len(targets)
	holders := make([]ring.Member, len(targets))
	for i := range reports {
		r := &reports[i]
		for at, set := range r.Holds {
			for ; set != 0; set &= set - 1 {
				if p := at*8 + bits.TrailingZeros8(set); p < len(holders) {
					holders[p] = r.Node
				}
			}
		}
	}
	h.keepSilent(reports, holders)
	flows, moves := map[Flow]int{}, map[Move]int{}
	for p, at := range targets {
		if int(at) >= len(members) {
			continue
		}
		target, holder := members[at], holders[p]
		flows[Flow{Target: target, Holder: holder}]++
		if holder != target {
			s.Moving++
		}
		if holder == "" {
			s.Unheld++
		}
		if len(h.holders) == len(holders) && h.holders[p] != holder {
			moves[Move{From: h.holders[p], To: holder}]++
		}
	}
	h.holders = holders
	for f, count := range flows {
		f.Count = count
		s.Flows = append(s.Flows, f)
	}
	for m, count := range moves {
		m.Count = count
		s.Moves = append(s.Moves, m)
	}
	slices.SortFunc(s.Flows, func(a, b Flow) int {
		return cmp.Or(cmp.Compare(a.Target, b.Target), cmp.Compare(a.Holder, b.Holder))
	})
	slices.SortFunc(s.Moves, func(a, b Move) int { return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To)) })
}

// keepSilent keeps the last known holder of a partition if that member sent no report, because it is down or too old
// to send one.
func (h *hub) keepSilent(reports []cluster.Report, holders []ring.Member) {
	quiet := map[ring.Member]bool{}
	for i := range reports {
		if reports[i].Err != "" {
			quiet[reports[i].Node] = true
		}
	}
	if len(quiet) == 0 || len(h.holders) != len(holders) {
		return
	}
	for p, was := range h.holders {
		if holders[p] == "" && quiet[was] {
			holders[p] = was
		}
	}
}

// mergeHot returns the hottest keys of all members together (mergeable summaries: Agarwal et al., PODS 2012).
func mergeHot(reports []cluster.Report) []cluster.HotKey {
	all := map[string]cluster.HotKey{}
	for i := range reports {
		for _, k := range reports[i].Hot {
			sum := all[k.Key]
			all[k.Key] = cluster.HotKey{Key: k.Key, Rate: sum.Rate + k.Rate, Leased: sum.Leased + k.Leased, Denied: sum.Denied + k.Denied}
		}
	}
	hot := slices.AppendSeq(make([]cluster.HotKey, 0, len(all)), maps.Values(all))
	slices.SortFunc(hot, func(a, b cluster.HotKey) int {
		return cmp.Or(cmp.Compare(b.Rate, a.Rate), strings.Compare(a.Key, b.Key))
	})
	return hot[:min(len(hot), hotShown)]
}

// publish replaces the state by s, and adds events.
func (h *hub) publish(s *State, told []Told) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.state = s
	h.serial++
	h.events = append(h.events, told...)
	h.lastEvent += uint64(len(told))
	if over := len(h.events) - eventsKept; over > 0 {
		h.events = slices.Delete(h.events, 0, over)
	}
	last := len(h.samples) - 1
	if last < 0 && s.Rates.Sum() > 0 || last >= 0 && s.At.Sub(h.samples[last].At) >= h.config.Every*9/10 {
		h.samples = append(h.samples, Sample{s.At, s.Rates})
	}
	if over := len(h.samples) - samplesKept; over > 0 {
		h.samples = slices.Delete(h.samples, 0, over)
	}
	close(h.more)
	h.more = make(chan struct{})
}
