package quorum

import (
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A node whose heartbeats take long would keep losing its quorum, so it extends its fence, the time
// for which it serves after a quorum last heard it (rule 11 in doc.go). It requests a length in its
// status, and uses it once every voter has acknowledged the request.
//
// A node that knows of a member's extension waits for that long after the member's last
// acknowledgment by a quorum (lastack.go). Its wait also protects the other nodes, which may have
// restarted, or rolled back to a release without extensions. In case all of them restart, each
// saves the longest extension before acknowledging it.

const (
	// fenceRoundTrips is the fewest round trips that a fence must last. It is also the margin for jitter.
	fenceRoundTrips = 4

	// sampleWindow is how long responses must be slow before they count. Those that arrive after a
	// stall or a network partition end with a quick one, and extend nothing.
	sampleWindow = 500 * time.Millisecond

	// shrinkAfter is how long an extension outlasts the need for it.
	shrinkAfter = 5 * time.Second

	// anticipatedFences is the extension, in units of Config.Fence, that precedes a known burst of
	// work. Measuring and granting one takes three round trips, so the fence would lapse first.
	anticipatedFences = 4
)

// A fenceStatus is the part of a status about extensions. It is zero while there are none.
type fenceStatus struct {
	requested time.Duration // 0 for Config.Fence
	request   uint64        // numbers the sender's requests; 0 if requested is 0
	acked     uint64        // the receiver's request that the sender honors
	longest   time.Duration // the longest extension that the sender knows of, except its own
	extended  memberFilter  // the members that have those extensions
}

// A memberFilter is a Bloom filter of member IDs. A false positive only delays a failover.
type memberFilter uint64

const anyMember = ^memberFilter(0)

func filterOf(id ring.Member) memberFilter {
	h := xxhash.Sum64String(string(id))
	return 1<<(h%64) | 1<<(h/64%64)
}

func (f memberFilter) mayHave(id ring.Member) bool { return filterOf(id)&^f == 0 }

// An extension is the state of this node's request for a longer fence.
type extension struct {
	measured    time.Duration // what the round trips need; 0 for Config.Fence
	anticipated time.Duration // see Fences.Anticipate

	requested time.Duration // the larger of the two
	request   uint64
	granted   time.Duration // the part of requested that all voters have acknowledged

	windowStart bucket.Instant
	roundTrip   time.Duration // the shortest in the current window; 0 between windows
	neededAt    bucket.Instant
	peak        time.Duration // the longest need since neededAt
}

// observe records how long a quorum took to respond.
func (e *extension) observe(now bucket.Instant, roundTrip time.Duration, c *Config) {
	if e.roundTrip == 0 {
		e.windowStart, e.roundTrip = now, roundTrip
	}
	e.roundTrip = max(min(e.roundTrip, roundTrip), 1)
	need := c.extensionFor(e.roundTrip)
	if need > 0 && now.Sub(e.windowStart) < sampleWindow {
		return
	}
	e.roundTrip, e.peak = 0, max(e.peak, need)
	if need >= e.measured || now.Sub(e.neededAt) >= shrinkAfter {
		e.measured, e.neededAt, e.peak = e.peak, now, 0
		e.updateRequest()
	}
}

func (e *extension) updateRequest() {
	if d := max(e.measured, e.anticipated); d != e.requested {
		e.requested, e.granted = d, min(e.granted, d)
		e.request++
	}
}

// extensionFor returns the fence that a round trip needs, or 0 if Fence suffices. It doubles, so
// that requests rarely change.
func (c *Config) extensionFor(roundTrip time.Duration) (extended time.Duration) {
	for fence := c.Fence; fence < min(fenceRoundTrips*roundTrip, c.MaxFence); fence = extended {
		extended = min(2*fence, c.MaxFence)
	}
	return extended
}

// A peerExtension is what a node knows of another member's extension.
type peerExtension struct {
	length     time.Duration  // 0 if none
	isKnown    bool           // from its own status, or waited out; otherwise length is an assumption
	earlierAck bucket.Instant // no quorum of a voter set before the last two has acknowledged it since

	// droppedAt is since when a quorum has had a view without it. That also bounds its last
	// acknowledgment, if too few voters report theirs, as in an upgrade.
	droppedAt bucket.Instant

	// reportUntil is until when this node keeps reporting after its own wait. A peer that still waits
	// would otherwise lose earlierAck with the next set that this node chooses.
	reportUntil bucket.Instant
}

// end ends the wait.
func (e *peerExtension) end(now bucket.Instant) {
	*e = peerExtension{isKnown: true, earlierAck: e.earlierAck, reportUntil: now + bucket.Instant(reportFor)}
}

// withDrift adds an allowance for clock drift to the length of a fence.
func withDrift(length time.Duration) time.Duration { return length + length/32 }

// A Fences tracks the extensions of a Table's members.
type Fences struct {
	table    *Table
	own      extension
	longest  time.Duration // of the other members
	extended memberFilter  // the other members that have one
	saving   time.Duration // longest, as in the last record passed to Config.Save
	saved    time.Duration // a lower bound of longest in every record that a restart may load

	// As of the last advance.
	advancedAt bucket.Instant
	mayExtend  bool
	quiet      []*member // extended, and possibly silent: see isQuiet; sorted by ID
}

// Own returns how long this node may serve after a quorum last heard it.
func (f *Fences) Own() time.Duration { return max(f.table.config.Fence, f.own.granted) }

// Timeout returns how long this node expects responses to take at most. Unlike Own, it needs no
// acknowledgment, because safety does not depend on it.
func (f *Fences) Timeout() time.Duration { return max(f.table.config.Fence, f.own.requested) }

// SlowRoundTrip returns an upper bound of the measured round trip, or 0 if that needs no extension.
func (f *Fences) SlowRoundTrip() time.Duration { return f.own.measured / fenceRoundTrips }

// Anticipate sets whether this node expects round trips to become slow. Call Agreement.Advance next.
func (f *Fences) Anticipate(isExpected bool) {
	f.own.anticipated = 0
	if c := &f.table.config; isExpected && c.MaxFence > c.Fence {
		f.own.anticipated = min(anticipatedFences*c.Fence, c.MaxFence)
	}
	f.own.updateRequest()
}

// TimeoutOf is Timeout for one member, which may be slower than a quorum.
func (f *Fences) TimeoutOf(id ring.Member) time.Duration {
	if m := f.table.roster.all[id]; m != nil {
		return f.timeoutOf(m)
	}
	return f.Timeout()
}

func (f *Fences) timeoutOf(m *member) time.Duration {
	return max(f.Timeout(), m.status.fence.requested)
}

// isRecent reports whether a response from m, to a message sent at the given time, still counts.
func (f *Fences) isRecent(now, sent bucket.Instant, m *member) bool {
	return sent > now-bucket.Instant(f.timeoutOf(m))
}

// confirmHeartbeat runs confirm, which records the response to a heartbeat, and measures the round
// trip if that completes a quorum.
func (f *Fences) confirmHeartbeat(now, sent bucket.Instant, confirm func()) {
	t := f.table
	if f.own.measured == 0 && f.own.roundTrip == 0 && t.config.extensionFor(now.Sub(sent)) == 0 {
		confirm()
		return
	}
	before := t.electorate.ConfirmedAt(nil)
	confirm()
	if at := t.electorate.ConfirmedAt(nil); at > before {
		f.own.observe(now, now.Sub(at), &t.config)
	} else if at == Always {
		f.own.observe(now, 0, &t.config)
	}
}

// statusFor returns the status for m.
func (f *Fences) statusFor(m *member) fenceStatus {
	s := fenceStatus{longest: f.longest, extended: f.extended}
	if f.own.requested > 0 {
		s.requested, s.request = f.own.requested, f.own.request
	}
	if m.status.fence.requested <= f.saved || m.status.isDone {
		s.acked = m.status.fence.request
	}
	return s
}

// onStatus records m's request.
func (f *Fences) onStatus(m *member) {
	m.extension = peerExtension{isKnown: true, earlierAck: m.statusAt}
	if !m.Gateway && !m.status.isDone { // neither uses an extension
		m.extension.length = m.status.fence.requested
		f.include(m)
	}
	f.assume(m.statusAt, m.status.fence.longest, m.status.fence.extended)
	f.inherit(m)
}

// include adds m's extension to those that this node reports and saves.
func (f *Fences) include(m *member) {
	if m.extension.length > 0 {
		f.longest, f.extended = max(f.longest, m.extension.length), f.extended|filterOf(m.ID)
	}
}

// assume applies an extension to those of the given voters that this node has not heard from.
func (f *Fences) assume(now bucket.Instant, length time.Duration, extended memberFilter) {
	if length == 0 {
		return
	}
	for _, m := range f.table.voters {
		if e := &m.extension; !e.isKnown && m != f.table.self && extended.mayHave(m.ID) {
			if e.length == 0 {
				e.earlierAck = now
			}
			e.length = max(e.length, length)
			f.include(m)
		}
	}
}

// advance grants this node's request, and ends the waits for others. It reports whether the record
// must be saved.
func (f *Fences) advance(now bucket.Instant, local Local) (mustSave bool) {
	s := &f.table.self.status
	isDone := f.own.requested > 0 && (s.isStopping || local.IsSealed)
	if isDone && !s.isDone {
		f.own.request++ // its acknowledgment shows who knows; see isEndPending
	}
	s.isDone, f.mayExtend, f.advancedAt = isDone, local.MayExtend, now
	f.grantOwn(now, local.MayExtend && !s.isDone)
	f.inheritFences()
	if f.isIdle() {
		return f.saving > 0
	}
	isAgreed := local.ViewsAgree && f.table.electorate.IsInView()
	f.longest, f.extended, f.quiet = 0, 0, f.quiet[:0]
	for _, m := range f.table.roster.all {
		switch e := &m.extension; {
		case e.length == 0:
		case !m.isHolder() && f.hasLapsed(now, m):
			e.end(now)
		case m.isHolder() || !isAgreed || e.droppedAt == 0:
			e.droppedAt = now
		case now.Sub(e.droppedAt) > withDrift(e.length):
			e.end(now)
		}
		f.include(m)
		if f.isQuiet(now, m) {
			f.quiet = append(f.quiet, m)
		}
	}
	slices.SortFunc(f.quiet, byID)
	return f.longest != f.saving
}

// isIdle reports whether there is no other member's extension to wait for or report on.
func (f *Fences) isIdle() bool { return f.longest == 0 && len(f.quiet) == 0 }

func (f *Fences) grantOwn(now bucket.Instant, mayExtend bool) {
	t, e := f.table, &f.own
	if e.requested == 0 {
		return
	}
	// After a lapse, the others may have waited the extension out, and forgotten it.
	if e.granted > 0 && (!mayExtend || t.electorate.ConfirmedAt(nil) <= now-bucket.Instant(e.granted)) {
		e.granted = 0
		e.request++
	}
	isPending := func(m *member) bool { return m != t.self && m.state != left && m.status.fence.acked != e.request }
	if mayExtend && !slices.ContainsFunc(t.electorate.members, isPending) {
		e.granted = e.requested
	}
}

// isEndPending reports whether a staying holder has yet to learn that this node's extension has
// ended. If this node exited now, that holder would defer all failovers to wait the extension out.
func (f *Fences) isEndPending() bool {
	t := f.table
	return f.own.requested > 0 && f.mayExtend && slices.ContainsFunc(t.holders, func(m *member) bool {
		return m != t.self && !m.status.isStopping && (!t.self.status.isDone || m.status.fence.acked != f.own.request)
	})
}

// onSave returns the value for a new record. Until that is durable, a restart may load the last one.
func (f *Fences) onSave() time.Duration {
	f.saving, f.saved = f.longest, min(f.saved, f.longest)
	return f.saving
}

func (f *Fences) onSaved() { f.saved = f.saving }

// othersMayDecide reports whether an absent member's extension has yet to be waited out.
func (f *Fences) othersMayDecide() bool {
	if f.longest == 0 {
		return false
	}
	for _, m := range f.table.roster.all {
		if m.extension.length > 0 && !m.isHolder() {
			return true
		}
	}
	return false
}
