package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// An asker sends asks to the holders of partitions. If a holder has changed, it finds the new one.
type asker struct {
	driver
	lastHold atomic.Uint64 // the last Ask.Hold
}

const (
	// maxRedirects is how many redirects one ask follows. A redirect is an answer that names another member as the holder.
	maxRedirects = 2

	// pauseMin is the shortest pause before a node asks again for a partition that moves.
	pauseMin = 500 * time.Microsecond

	// moveWait is the longest time that a check waits for a partition that moves, or for a slow holder.
	moveWait = 500 * time.Millisecond

	// heirWait is how long a check waits for the heir of a holder whose process has exited. It counts from the moment at which
	// this node learns of the exit. The heir may need that long to take over.
	heirWait = 200 * time.Millisecond
)

var (
	// errSelf is the error of askHolder for a partition that this node holds.
	errSelf = errors.New("this node is the holder")

	// errNoHolder means that none of the asked members knows the holder of a partition.
	errNoHolder = errors.New("the holder is not known")

	// errMoving wraps errNoHolder. It means that the partition is moving: one member named another one as the holder, and neither
	// holds it.
	errMoving = fmt.Errorf("the partition moves: %w", errNoHolder)
)

// A search has the deadlines by which a request must find its holder and get an answer. One search may span several asks.
type search struct {
	silentUntil bucket.Instant // the deadline for a holder that is silent or unknown
	movingUntil bucket.Instant // the deadline for a slow holder or a moving partition, where an answer will come soon
	heirAwaited bool           // awaitHeir has extended silentUntil
	risk        chargeRisk     // for Node.Charge: whether a retry could charge the cost twice; otherwise riskNone
}

// newSearch returns a search that begins now. It lasts for Config.PeerWait, or for most of the time until ctx ends if that is
// shorter. The remaining time is kept for a degraded answer.
func (a *asker) newSearch(ctx context.Context) search { return a.searchAt(ctx, a.now()) }

// searchAt is newSearch for callers that have already read the clock.
func (a *asker) searchAt(ctx context.Context, now bucket.Instant) search {
	silent, moving := a.config.PeerWait, max(a.config.PeerWait, moveWait)
	if end, ok := ctx.Deadline(); ok {
		left := time.Until(end)
		left -= left / 8
		silent, moving = min(silent, left), min(moving, left)
	}
	return search{silentUntil: now + bucket.Instant(silent), movingUntil: now + bucket.Instant(moving)}
}

// awaitHeir extends s so that the heir has heirWait to take over. Only the first call for s has an effect, because later errors
// come after that wait.
func (a *asker) awaitHeir(s *search) {
	if !s.heirAwaited {
		s.heirAwaited = true
		a.extendSearch(s, heirWait)
	}
}

// extendSearch moves s.silentUntil so that the next member has time to answer: the given duration or Config.PeerWait, whichever
// is longer. The deadline never moves beyond s.movingUntil.
func (a *asker) extendSearch(s *search, least time.Duration) {
	s.silentUntil = max(s.silentUntil, min(s.movingUntil, a.now()+bucket.Instant(max(least, a.config.PeerWait))))
}

// pauseBriefly waits for a moment, in which the holder may become known. It returns false if the pause would pass the given
// deadline.
func (a *asker) pauseBriefly(ctx context.Context, end bucket.Instant) bool {
	return a.pauseFor(ctx, end, pauseMin)
}

// pauseFor is pauseBriefly with a random pause of one to two times the given duration.
func (a *asker) pauseFor(ctx context.Context, end bucket.Instant, least time.Duration) bool {
	wait := least + time.Duration(rand.Int64N(int64(least)))
	if a.now()+bucket.Instant(wait) >= end {
		return false
	}
	return a.sleep(ctx, wait) == nil
}

// askHolder sends q to the holder of p. It follows redirects until a member gives an answer other than NotHolder, or s ends. It
// returns errSelf if this node is the holder, ctx's error if ctx ends first, and otherwise an error of the Transport. If it
// returns ctx's error, q still belongs to the transport.
func (a *asker) askHolder(ctx context.Context, q *Ask, p ring.Partition, s *search) error {
	a.core.Stir() // the answer may bring a lease, which has to be renewed
	for {
		v := a.view.Load()
		if v == nil {
			return ErrNotReady
		}
		holder, _ := a.core.Route(p)
		if holder == a.name {
			return errSelf
		}
		err := a.followRedirects(ctx, q, p, v.member(holder), s)
		if a.isReplaced(p, holder, q, err) {
			a.extendSearch(s, 0)
			continue
		}
		if !errors.Is(err, errNoHolder) {
			return err
		}
		if errors.Is(err, errMoving) {
			a.extendSearch(s, 0)
		}
		if !a.pauseBriefly(ctx, s.silentUntil) {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return fmt.Errorf("%w: partition %d has no holder yet", ErrPeerLost, p)
		}
	}
}

// isReplaced reports whether q, which failed with err at the given holder, can be sent to a new holder of p. Only an OpTake can
// be sent again: even if both holders take its cost, no more is admitted than the limit allows.
func (a *asker) isReplaced(p ring.Partition, holder ring.Member, q *Ask, err error) bool {
	if q.Op != OpTake || !errors.Is(err, ErrPeerSilent) {
		return false
	}
	next, _ := a.core.Route(p)
	v := a.view.Load()
	if next == holder || v == nil {
		return false
	}
	m := v.member(next)
	return m != nil && m.lost.Load() == 0
}

// followRedirects asks m. If m names another member as the holder, it asks that one, and so on for up to maxRedirects redirects.
func (a *asker) followRedirects(ctx context.Context, q *Ask, p ring.Partition, m *member, s *search) error {
	notFound := errNoHolder
	var asked [maxRedirects + 1]ring.Member
	for q.Hop = 0; ; q.Hop++ {
		switch {
		case m == nil:
			if v := a.view.Load(); v != nil && a.now().Sub(v.since) < heirWait {
				a.awaitHeir(s) // the holder's process has exited, and the heir may not know that yet
			}
			return notFound
		case m.peer == nil:
			return errSelf
		}
		if err := a.askMember(ctx, q, m, s); err != nil {
			if a.isGone(m, err) || errors.Is(err, ErrPeerLost) && a.awaitExit(ctx, m, s) {
				a.awaitHeir(s)
				a.stepCore(func(c *core.Core, _ bucket.Instant) { c.Lost(p, m.ID) })
				return errNoHolder
			}
			return err
		}
		if q.Answer.Status != NotHolder {
			return protocol.AnswerError(q)
		}
		next := q.Answer.Holder
		if _, term := a.core.Route(p); q.Hop > 0 || q.Answer.Term < term || next == m.ID {
			notFound = errMoving // another member names m as the next holder, or m is the next holder and does not decide yet: see collect.go
		}
		a.stepCore(func(c *core.Core, _ bucket.Instant) { c.Learn(p, next, q.Answer.Term) })
		if next != m.ID && slices.Contains(asked[:q.Hop], next) {
			next = a.routeToTarget(p)
		}
		asked[q.Hop] = m.ID
		if q.Hop == maxRedirects || slices.Contains(asked[:q.Hop+1], next) {
			return notFound
		}
		v := a.view.Load()
		if v == nil {
			return ErrNotReady
		}
		m = v.member(next)
	}
}

// routeToTarget makes this node assume that the ring's target holds p, and returns the target, or "" if that is this node. It is
// used when two members name each other as the holder.
func (a *asker) routeToTarget(p ring.Partition) (target ring.Member) {
	a.stepCore(func(c *core.Core, _ bucket.Instant) {
		c.Unlearn(p)
		target, _ = c.Holder(p)
	})
	return target
}

// askMember sends q to m and waits until it is done, or ctx ends. If m is slow, the extra time is not taken from the members
// asked after it. If the stream breaks, a request with an ID is sent a second time.
func (a *asker) askMember(ctx context.Context, q *Ask, m *member, s *search) error {
	for isRetry := false; ; isRetry = true {
		now := a.now()
		if q.Wait, q.Most = s.silentUntil.Sub(now), s.movingUntil.Sub(now); q.Wait <= 0 {
			return ErrPeerSilent
		}
		if m.peer == nil {
			return errSelf
		}
		q.Answer, q.Unsent = Answer{}, false
		risk := s.risk
		if risk != riskNone {
			s.prepareCharge(q, m)
		}
		onEnd := a.traceAsk(ctx, q, m)
		m.peer.Ask(q)
		if err := awaitAsk(ctx, q); err != nil {
			if onEnd != nil {
				onEnd(Decided, err)
			}
			return err
		}
		if onEnd != nil {
			onEnd(q.Answer.Status, q.Err)
		}
		if a.now() > s.silentUntil {
			a.extendSearch(s, 0)
		}
		if q.Err == nil {
			s.risk = risk
			m.onAnswer()
			return nil
		}
		a.onPeerError(m, q.Err)
		if q.Unsent || errors.Is(q.Err, syscall.ECONNREFUSED) {
			s.risk = risk
		}
		if s.risk == riskTwice {
			return errMaybeCharged
		}
		if isRetry || !errors.Is(q.Err, ErrPeerLost) || !isRepeatable(q) {
			return q.Err
		}
	}
}

// awaitAsk waits until q is done. If ctx ends first, it returns ctx's error, and q still belongs to the transport.
func awaitAsk(ctx context.Context, q *Ask) error {
	end := ctx.Done()
	if end == nil { // ctx never ends; waiting for one channel takes half the time of waiting for two
		<-q.Finished()
		return nil
	}
	select {
	case <-q.Finished():
		return nil
	case <-end:
		return ctx.Err()
	}
}

// isRepeatable reports whether q is charged only once even if it is sent twice.
func isRepeatable(q *Ask) bool {
	for i := range q.Checks {
		if r := &q.Checks[i].Request; r.ID == "" && r.Cost != 0 {
			return false
		}
	}
	return q.Hold == 0
}

// isGone reports whether err, the result of an ask to m, means that m holds nothing any more: its process has exited, or it has
// left. The ask can then go to another member. If m has already taken tokens for it, they stay taken, and no request is admitted
// twice.
func (a *asker) isGone(m *member, err error) bool {
	if errors.Is(err, syscall.ECONNREFUSED) {
		return true
	}
	v := a.view.Load()
	return errors.Is(err, ErrPeerLost) && v != nil && (m.Draining || v.member(m.ID) != m)
}

// awaitExit reports whether m's process has exited, after m closed its connection. It may wait to find out, but not for a member
// that has been unreachable for longer than heirWait.
func (a *asker) awaitExit(ctx context.Context, m *member, s *search) bool {
	for {
		if v := a.view.Load(); v == nil || v.member(m.ID) != m {
			return v != nil
		}
		now := a.now()
		if now.Sub(m.lostSince(now)) > heirWait || !a.pauseBriefly(ctx, s.silentUntil) {
			return false
		}
	}
}

// onNotHolder records m's answer that it does not hold all of q's partitions. If q has several checks, the answer does not name
// the missing partition, nor its holder. The next attempt then asks the targets.
func (a *asker) onNotHolder(m ring.Member, q *Ask) {
	a.stepCore(func(c *core.Core, _ bucket.Instant) {
		if len(q.Checks) == 1 {
			c.Learn(q.Checks[0].Partition, q.Answer.Holder, q.Answer.Term)
			return
		}
		for i := range q.Checks {
			c.Lost(q.Checks[i].Partition, m)
		}
	})
}

// onExit records, for each partition in the ask q, that m's process has exited.
func (a *asker) onExit(m ring.Member, q *Ask) {
	a.stepCore(func(c *core.Core, _ bucket.Instant) {
		for i := range q.Checks {
			c.Lost(q.Checks[i].Partition, m)
		}
	})
}

// A Hop is one ask of another node on behalf of a request, see Config.Trace.
type Hop struct {
	Peer      ring.Member    // the member that is asked
	Number    int            // the number of redirects before this ask, from 0 to 2
	Op        Op             // OpTake for a check
	Checks    int            // the number of requests in the ask
	Partition ring.Partition // the partition of the first request
}

// traceAsk calls Config.Trace before q is sent to m. It returns the function to call with the answer, or nil.
func (a *asker) traceAsk(ctx context.Context, q *Ask, m *member) func(s AnswerStatus, err error) {
	if a.config.Trace == nil || len(q.Checks) == 0 {
		return nil
	}
	return a.config.Trace(ctx, Hop{Peer: m.ID, Number: int(q.Hop), Op: q.Op, Checks: len(q.Checks), Partition: q.Checks[0].Partition})
}
