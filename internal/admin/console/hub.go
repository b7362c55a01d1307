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
	// linger keeps polling after the last client leaves, so history survives a page reload.
	linger = 30 * time.Second

	eventsKept  = 500
	samplesKept = 300              // five minutes of chart points
	departedTTL = 45 * time.Second // how long a departed member is shown
	hotShown    = 50               // keys
	rateWindow  = 3 * time.Second
	pollTimeout = 2 * time.Second
	minGap      = 100 * time.Millisecond
	minOutage   = time.Second // a join usually causes a shorter one
)

// A hub polls the members while a client is watching, and serves the result to all clients.
type hub struct {
	config Config
	closed <-chan struct{} // closed when the console is closed

	mu          sync.Mutex
	listeners   int           // guarded by mu
	running     bool          // guarded by mu
	lastWatched time.Time     // when a client last watched; guarded by mu
	updated     chan struct{} // closed when there is an update; guarded by mu
	state       *State        // with the hot keys; nil at first; guarded by mu
	serial      uint64        // version of state; guarded by mu
	events      []Told        // the last eventsKept events; guarded by mu
	lastEvent   uint64        // serial number of the newest event; guarded by mu
	samples     []Sample      // the last samplesKept samples; guarded by mu

	// Only run uses the fields below.
	seen    map[ring.Member]*memberHistory
	holders []ring.Member // holder of each partition, "" for none; nil at first
	kinds   map[ring.Member]cluster.EventKind

	schedulers schedulerHistory
}

// A memberHistory holds a member's data from previous polls.
type memberHistory struct {
	boot    uint64
	after   uint64 // Seq of the last event
	samples []counterSample
	last    Member
	at      time.Time // when it was last a member
}

type counterSample struct {
	at time.Time
	d  cluster.Decisions
}

func newHub(c Config, closed <-chan struct{}) *hub {
	return &hub{
		config: c, closed: closed, updated: make(chan struct{}), seen: map[ring.Member]*memberHistory{},
		kinds: map[ring.Member]cluster.EventKind{},
	}
}

// listen registers a client if there is room. The caller must then call leave.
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
	h.lastWatched = time.Now()
}

// ensureRunning starts run, which ends when h closes or has been idle for linger. The caller holds mu.
func (h *hub) ensureRunning() {
	h.lastWatched = time.Now()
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

// isNeeded reports whether a client watched recently. If not, it marks run as stopped.
func (h *hub) isNeeded() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.running = h.listeners > 0 || time.Since(h.lastWatched) < linger
	return h.running
}

// run polls periodically, and immediately after a local event.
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

// poll queries all members and publishes the result. It reports whether partitions are moving.
func (h *hub) poll(ctx context.Context) (busy bool) {
	status := h.config.Node.Status()
	s := &State{
		At: time.Now().UTC(), Node: status.Node, Label: status.Label, Ring: status.Ring, Epoch: status.Epoch, Policies: status.Policies,
	}
	if status.Outage >= minOutage {
		problem, fix := status.DiagnoseOutage()
		s.Outage = &Outage{Problem: problem, Fix: fix}
	}
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	reports, err := h.config.Node.Reports(ctx, h.reportRequestFor)
	if err != nil {
		h.publish(s, nil)
		return true
	}
	s.Ready = true
	events := h.newEvents(status.Node, reports)
	h.fillMembers(s, status, reports)
	h.fillPartitions(s, reports)
	s.Hot = mergeHot(reports)
	s.HotCount = len(s.Hot)
	s.schedulers = h.schedulers.merge(time.Now(), reports)
	h.publish(s, events)
	return s.Moving > 0 || len(s.Moves) > 0
}

func (h *hub) reportRequestFor(id ring.Member) cluster.ReportQuery {
	q := cluster.ReportQuery{Hot: hotShown, Holds: true, Events: true, Schedulers: true}
	if m := h.seen[id]; m != nil {
		q.Boot, q.After = m.boot, m.after
	}
	return q
}

// newEvents returns the events since the last poll. Membership events come only from self.
func (h *hub) newEvents(self ring.Member, reports []cluster.Report) []Told {
	var events []Told
	for i := range reports {
		r := &reports[i]
		if r.Err != "" {
			continue
		}
		m := h.seen[r.Node]
		if m == nil {
			m = &memberHistory{}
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
			events = append(events, Told{ev, Sentence(ev)})
		}
	}
	slices.SortStableFunc(events, func(a, b Told) int { return a.At.Compare(b.At) })
	return events
}

// fillMembers includes missing and recently departed members.
func (h *hub) fillMembers(s *State, status cluster.Status, reports []cluster.Report) {
	now := time.Now()
	reportOf := map[ring.Member]*cluster.Report{}
	for i := range reports {
		reportOf[reports[i].Node] = &reports[i]
	}
	here := map[ring.Member]bool{}
	for i := range status.Members {
		of := &status.Members[i]
		here[of.ID] = true
		m := Member{ID: of.ID, Role: of.Role, Self: of.Self, Targets: of.Partitions, Policy: of.Policy, Peer: of.Peer, Gossip: of.Gossip}
		r := reportOf[of.ID]
		if r == nil { // it joined between two polls
			r = &cluster.Report{Node: of.ID, Err: "just joined or left", Silent: true}
		}
		known := h.seen[of.ID]
		if known == nil {
			known = &memberHistory{}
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
			h.seen[id] = &memberHistory{last: Member{ID: id, Role: cluster.RoleHolder}}
		}
		h.seen[id].at = now
	}
	for id, known := range h.seen {
		switch {
		case here[id]:
		case now.Sub(known.at) > departedTTL:
			delete(h.seen, id)
			delete(h.kinds, id)
		default:
			s.Members = append(s.Members, departed(known.last, h.kinds[id], slices.Contains(status.Missing, id)))
		}
	}
	slices.SortFunc(s.Members, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
}

func departed(m Member, kind cluster.EventKind, hasVote bool) Member {
	g := Member{
		ID: m.ID, Role: m.Role, Version: m.Version, Health: Dead, Why: "disappeared without leaving", Policy: m.Policy,
		Peer: m.Peer, Gossip: m.Gossip,
	}
	if kind == cluster.EventLeft || kind == cluster.EventDraining {
		g.Health, g.Why = Left, "left the cluster"
		if hasVote {
			g.Why = "kept its vote, so it counts as missing until it returns or is forgotten"
		}
	}
	return g
}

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

// updateRates records a member's counters and returns per-second rates.
func (m *memberHistory) updateRates(now time.Time, d cluster.Decisions) (rates Rates, peers float64) {
	m.samples = append(m.samples, counterSample{now, d})
	for len(m.samples) > 2 && now.Sub(m.samples[1].at) >= rateWindow {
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
	h.keepLastHolders(reports, holders)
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

// keepLastHolders keeps a partition's last known holder if that member is down or too old to report.
func (h *hub) keepLastHolders(reports []cluster.Report, holders []ring.Member) {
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

func (h *hub) publish(s *State, events []Told) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.state = s
	h.serial++
	h.events = append(h.events, events...)
	h.lastEvent += uint64(len(events))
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
	close(h.updated)
	h.updated = make(chan struct{})
}
