package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// An asker sends asks to the holders of partitions. If a holder has changed, it finds the new one.
type asker struct {
	self   *self
	peers  *peers.Directory
	driver *driver.Driver

	lastHold atomic.Uint64 // the last Ask.Hold
}

// errSelf is the error of askHolder for a partition that this node holds.
var errSelf = errors.New("this node is the holder")

// askHolder sends q, which is not an OpTake, to the holder of p. It asks until a member gives an answer other than NotHolder, s
// ends, or q may have been carried out and cannot be repeated. It returns errSelf if this node is the holder, ctx's error if ctx
// ends first, and otherwise an error of the Transport.
// If it returns ctx's error, q still belongs to the transport.
func (a *asker) askHolder(ctx context.Context, q *Ask, p ring.Partition, s *search) error {
	a.driver.Stir() // the answer may bring a lease, which has to be renewed
	var previous ring.Member
	for q.Hop = 0; ; {
		v := a.peers.View()
		if v == nil {
			return ErrNotReady
		}
		holder, _ := a.driver.Route(p)
		if holder == a.self.name {
			return errSelf
		}
		var err error
		if m := v.Member(holder); m != nil {
			if err := a.askMember(ctx, q, m, s); err != nil {
				return err
			}
			switch reply := a.peers.Classify(m, q); reply {
			case peers.Decided, peers.Rejected:
				return protocol.AnswerError(q)
			case peers.NotHolder:
				isRedirected := a.onNotHolder(m.ID, q, previous)
				if previous = m.ID; isRedirected && q.Hop < maxRedirects {
					q.Hop++
					continue
				}
			default:
				if err = q.Err; ctx.Err() != nil || !a.mayAskAgain(q, m, s, reply) {
					return err
				}
			}
		}
		if q.Hop = 0; !a.awaitHolder(ctx, s) {
			return noHolderError(ctx, p, err)
		}
	}
}

// noHolderError returns the error of a search for the holder of p that has ended. err is the error of its last ask, or nil.
func noHolderError(ctx context.Context, p ring.Partition, err error) error {
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		return err
	}
	return fmt.Errorf("%w: partition %d has no holder yet", ErrPeerLost, p)
}

// mayAskAgain reports whether q, which m has not answered, may be sent again within s.
func (a *asker) mayAskAgain(q *Ask, m *peers.Member, s *search, reply peers.Reply) bool {
	switch {
	case reply == peers.Malformed:
		return false
	case reply == peers.Gone:
		a.onExit(m.ID, q)
		return true
	}
	return (q.Unsent || isRepeatable(q)) && (s.isPatient || a.hasJustClosed(m, q.Err))
}

// askMember sends q to m and waits until it is done. If ctx ends first, it returns ctx's error.
func (a *asker) askMember(ctx context.Context, q *Ask, m *peers.Member, s *search) error {
	sent := a.self.now()
	a.setWaits(q, sent, s)
	q.Answer, q.Unsent = Answer{}, false
	onEnd := a.traceAsk(ctx, q, m)
	m.Conn.Ask(q)
	err := awaitAsk(ctx, q)
	if onEnd != nil {
		onEnd(endOf(q, err))
	}
	if err != nil {
		return err
	}
	a.recordHealth(m, q, sent)
	return nil
}

// recordHealth records whether m has answered q, which is finished. A member that is only slow with sync work does not count as lost.
func (a *asker) recordHealth(m *peers.Member, q *Ask, sent bucket.Instant) {
	isSync := q.Op == OpSettle || q.Checks[0].Request.Durability == bucket.Sync
	isLoaded := errors.Is(q.Err, ErrPeerBusy) || errors.Is(q.Err, ErrPeerSilent) && peers.IsSlow(a.self.now().Sub(sent), q.Most)
	if !isSync || !isLoaded {
		a.peers.RecordHealth(m, q)
	}
}

// awaitSlowAsk is peers.AwaitLate for q, which may wait for the heir or the disk of m.
func (a *asker) awaitSlowAsk(ctx context.Context, m *peers.Member, q *Ask, sent bucket.Instant, isWanted func() bool) bool {
	return peers.AwaitLate(ctx.Done(), q, func() {
		if !peers.IsSlow(a.self.now().Sub(sent), q.Most) {
			a.peers.OnError(m, ErrPeerSilent)
		}
	}, isWanted)
}

// newTake returns an OpTake that is sent at now as a part of s. Its Patience outlasts s, so that this node learns the answer even
// if the caller has not waited for it.
func (a *asker) newTake(now bucket.Instant, s *search) *Ask {
	q := a.peers.NewAsk(OpTake)
	a.setWaits(q, now, s)
	q.Patience = a.self.config.HolderWait
	return q
}

// endOf returns the status and error of an ask, for the callback that Config.Trace returned. err is the result of awaitAsk.
func endOf(a *Ask, err error) (AnswerStatus, error) {
	if err != nil {
		return Decided, err
	}
	return a.Answer.Status, a.Err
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

// awaitAskOrLate is awaitAsk, but also returns when the transport reports q as late. Unless q is finished, it still belongs to
// the transport.
func awaitAskOrLate(ctx context.Context, q *Ask) (finished bool, err error) {
	select {
	case <-q.Finished():
		return true, nil
	case <-q.Overdue():
		return peers.IsFinished(q), nil
	case <-ctx.Done():
		return false, ctx.Err()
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

// hasJustClosed reports whether err, the result of an ask to m, means that m has closed its connection less than timing.HeirWait ago. Its
// process has probably exited, and then its heir takes over within that time.
func (a *asker) hasJustClosed(m *peers.Member, err error) bool {
	now := a.self.now()
	return errors.Is(err, ErrPeerLost) && now.Sub(m.LostSince(now)) < timing.HeirWait
}

// isReplaced reports whether p has another holder than m, which does not answer, and that holder is not known to be lost.
func (a *asker) isReplaced(p ring.Partition, m *peers.Member) bool {
	next, _ := a.driver.Route(p)
	return next != m.ID && a.driver.AnswersFor(p)
}

// onNotHolder records the answer of the given member that it does not hold all of q's partitions. The argument previous is the
// member that was asked before, or "". onNotHolder reports whether it is useful to ask again at once.
func (a *asker) onNotHolder(from ring.Member, q *Ask, previous ring.Member) (isRedirected bool) {
	p := q.Checks[0].Partition
	if slices.ContainsFunc(q.Checks, func(c Check) bool { return c.Partition != p }) {
		return true // the answer does not name the missing partition, so each one is asked for on its own
	}
	a.driver.Step(func(c *core.Core, _ bucket.Instant) {
		c.Learn(p, q.Answer.Holder, q.Answer.Term)
		if previous != "" && previous != from && q.Answer.Holder == previous { // the two name each other: see Unlearn
			c.Unlearn(p)
		}
	})
	next, _ := a.driver.Route(p)
	return next != from && next != previous && next != ""
}

// onExit records, for each partition in the ask q, that m's process has exited.
func (a *asker) onExit(m ring.Member, q *Ask) {
	a.driver.Step(func(c *core.Core, _ bucket.Instant) {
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
func (a *asker) traceAsk(ctx context.Context, q *Ask, m *peers.Member) func(s AnswerStatus, err error) {
	if a.self.config.Trace == nil || len(q.Checks) == 0 {
		return nil
	}
	return a.self.config.Trace(ctx, Hop{Peer: m.ID, Number: int(q.Hop), Op: q.Op, Checks: len(q.Checks), Partition: q.Checks[0].Partition})
}

// isTooEarly reports whether dec denies a key of p only because this node is starting and no member has held p yet. In that case
// no token of the key has been taken, so the caller gets ErrNotReady instead of a denial.
func (a *asker) isTooEarly(p ring.Partition, dec *bucket.Decision) bool {
	if dec.Allowed || a.self.config.Role == RoleGateway || a.self.hasServed() { // a gateway without holders follows the limits' rules
		return false
	}
	_, term := a.driver.Route(p)
	return term == 0
}
