package lease

import (
	"cmp"
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/ring"
)

// Holders is the connection of a Borrower with the holders of keys.
type Holders interface {
	// Now returns the time.
	Now() bucket.Instant

	// Holds reports whether this node itself holds p.
	Holds(p ring.Partition) bool

	// NextSerial returns a number that is larger than any earlier result.
	NextSerial() uint64

	// Lend sends r to the holder of r.Partition, and blocks until the holder answers or ctx ends. It returns ErrHeldHere if this
	// node itself is the holder, and any other error if no holder answers.
	Lend(ctx context.Context, r Renewal) (Loan, error)
}

// ErrHeldHere is the error of Holders.Lend for a key that this node holds.
var ErrHeldHere = errors.New("this node holds the key")

// A Renewal asks a holder to lend tokens, or gives them back.
type Renewal struct {
	Partition ring.Partition
	Request   bucket.Request // its Cost is the number of tokens that the node wants to have in all; 0 ends the lease
	Serial    uint64         // increases with each renewal of the same key
	Rest      int64          // tokens that the node still has of the lease
	Back      int64          // tokens that the node gives back
	Lease     time.Duration  // how long the node wants to have the tokens
}

// A Loan is a holder's answer to a Renewal.
type Loan struct {
	Holder ring.Member
	Level  int64         // tokens that are left in the bucket
	Held   int64         // tokens that the holder counts as lent to the node
	Next   int64         // tokens that the holder has set aside for the node's next renewal
	Lease  time.Duration // how long the node may spend the tokens, counted from its request; 0 means core.LeaseFor
}

const (
	// maxRenewals is the largest number of renewals that wait. A further renewal is dropped, and the next check of its key queues
	// it again.
	maxRenewals = 1 << 12

	// renewalsAtOnce is the maximum number of concurrent renewals.
	renewalsAtOnce = 64

	// shortPause is the pause before a node asks again if the holder has lent less than it wanted.
	shortPause = 50 * time.Millisecond

	// asidePause is the first pause before a node asks again if the holder has only set tokens aside for it.
	asidePause = 5 * time.Millisecond
)

// A renewal is a lease that has to be renewed or, if end is true, returned. The goroutine that queues it has set the lease's busy
// flag.
type renewal struct {
	lease *Lease
	end   bool
}

// queueRenewal queues l to be renewed or, if end is true, returned. It does nothing if l is queued already. It does not block.
func (b *Borrower) queueRenewal(l *Lease, end bool) {
	if l.busy.Swap(true) {
		return
	}
	select {
	case b.renewals <- renewal{l, end}:
	default:
		l.busy.Store(false)
	}
}

// Recall stops spending the lease of key, if there is one, and returns its tokens in the background. It does not block.
func (b *Borrower) Recall(key string) {
	if l := b.Find(ring.Hash(key), key); l != nil {
		l.isRecalled.Store(true)
		b.queueRenewal(l, true) // if l is busy, it ends later because it is unused
	}
}

// Run renews and returns leases until ctx ends. It does so for many leases at a time, because busy holders may answer slowly if
// many keys become hot at once.
func (b *Borrower) Run(ctx context.Context) error {
	var all errgroup.Group
	all.SetLimit(renewalsAtOnce)
	defer all.Wait()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case r := <-b.renewals:
			all.Go(func() error {
				defer crash.Catch(ctx)
				b.renewQueued(ctx, r)
				return nil
			})
		}
	}
}

// renewQueued carries out r, and then further renewals while some wait. A new goroutine for each would have to grow its stack.
func (b *Borrower) renewQueued(ctx context.Context, r renewal) {
	for {
		b.renew(ctx, r.lease, r.end)
		r.lease.busy.Store(false)
		if ctx.Err() != nil {
			return
		}
		select {
		case r = <-b.renewals:
		default:
			return
		}
	}
}

// renew asks l's holder for more tokens, or gives l back.
func (b *Borrower) renew(ctx context.Context, l *Lease, end bool) {
	sent := b.holders.Now()
	if l.returned || !end && l.isUnsure && int64(sent) < l.notBefore.Load() { // a check may have queued l just before the pause began
		return
	}
	r := Renewal{Partition: l.partition, Request: l.request}
	if !end {
		r.Request.Cost, r.Lease = l.nextSize(sent), core.LeaseFor
	} else {
		r.Request.Cost = 0
	}
	r.Serial = b.holders.NextSerial()
	if r.Request.Cost == 0 {
		b.giveBack(ctx, l, r, sent)
		return
	}
	if sent >= l.tokens.Until() { // otherwise the holder would count the expired tokens as spent
		r.Back = l.tokens.End(sent)
	}
	r.Rest = l.tokens.Report(sent)
	loan, err := b.holders.Lend(ctx, r)
	l.isUnsure = err != nil
	switch {
	case err == nil && r.Rest > 0 && loan.Held+loan.Next == 0: // the key has another limit, and the holder takes the tokens back
		b.renew(ctx, l, true)
	case err == nil:
		l.onLoan(sent, b.holders.Now(), r, loan)
	case errors.Is(err, ErrHeldHere): // this node has become the holder
		l.returned = true
		b.remove(l)
	default:
		l.notBefore.Store(int64(b.holders.Now()) + int64(unsurePause()))
	}
}

// unsurePause returns the pause after a renewal without an answer. The holder may have lent tokens that this node never got, and
// would take the next report to mean that they were spent. After the pause it has recorded the lease as lost instead, even if
// the renewal arrived at the last moment and extended the lease.
func unsurePause() time.Duration { return 2 * core.LeaseOver(core.LeaseFor) }

// giveBack ends l, and gives the holder the tokens that are left. It removes l first, so that the next lease of the key has a
// larger serial.
func (b *Borrower) giveBack(ctx context.Context, l *Lease, r Renewal, sent bucket.Instant) {
	l.returned = true
	b.remove(l)
	r.Back = l.tokens.End(sent) // even if it is 0, the holder may have tokens set aside for this lease
	if l.isUnsure && int64(sent) < l.notBefore.Load() {
		return // see unsurePause
	}
	_, _ = b.holders.Lend(ctx, r) // if the holder does not answer, the tokens count as spent when the lease ends
}

// onLoan updates l with the holder's answer to r, which was sent at sent.
func (l *Lease) onLoan(sent, now bucket.Instant, r Renewal, loan Loan) {
	l.holder.Store(&loan.Holder)
	l.level.Store(min(loan.Level, l.request.Limit.Burst))
	lasts := cmp.Or(loan.Lease, core.LeaseFor)
	l.tokens.Answered(sent, r.Rest, loan.Held, lasts) // from here on checks can spend the tokens
	l.asked, l.had = sent, l.tokens.Left()
	want := r.Request.Cost
	l.renewBelow.Store(max(want/2, 1))
	notBefore := int64(now)
	switch {
	case loan.Held >= want:
	case loan.Held <= r.Rest && loan.Next > 0: // the holder has set tokens aside, and will lend them in a moment
		l.retries = min(max(2*l.retries, asidePause), shortPause)
		notBefore += int64(l.retries)
	default:
		notBefore += int64(shortPause)
	}
	if loan.Held > r.Rest {
		l.retries = 0
	}
	l.notBefore.Store(notBefore)
}

// renewRound is the number of calls that RenewDue needs to check every lease once. RenewDue is called every 20 ms, so it checks
// each lease within a tenth of a second.
const renewRound = 5

// RenewDue queues the renewal of leases that end soon. If this node has become the holder of a leased key, RenewDue queues the
// return of that lease. Each call checks some of the leases, and does not block.
func (b *Borrower) RenewDue() {
	if b.count.Load() == 0 {
		return
	}
	now := b.holders.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.next = min(b.next, len(b.leases)); b.next == 0 {
		b.next, b.step = len(b.leases), (len(b.leases)+renewRound-1)/renewRound
	}
	for range min(b.step, b.next) {
		b.next-- // downwards, because remove fills a gap with the last lease, which must not be skipped
		l := b.leases[b.next]
		if l.busy.Swap(true) {
			continue
		}
		isDue := !l.returned && now.Sub(l.asked) >= core.LeaseFor/2 && int64(now) >= l.notBefore.Load()
		l.busy.Store(false)
		if isDue {
			b.queueRenewal(l, b.holders.Holds(l.partition))
		}
	}
}

// ReturnAll gives all leases back, and blocks until that is done or ctx ends. It waits for renewals that are under way, so Run
// must still be running.
func (b *Borrower) ReturnAll(ctx context.Context) {
	b.mu.Lock()
	leases := append([]*Lease(nil), b.leases...)
	b.mu.Unlock()
	var all errgroup.Group
	all.SetLimit(renewalsAtOnce)
	for _, l := range leases {
		all.Go(func() error {
			defer crash.Catch(ctx)
			if l.awaitRenewal(ctx) {
				defer l.busy.Store(false)
				b.renew(ctx, l, true)
			}
			return nil
		})
	}
	_ = all.Wait()
}

// renewalTick is how often awaitRenewal checks l.busy.
const renewalTick = time.Millisecond

// awaitRenewal waits until no other goroutine renews l, and then sets l.busy. It returns false if ctx ends first.
func (l *Lease) awaitRenewal(ctx context.Context) bool {
	for l.busy.Swap(true) {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(renewalTick):
		}
	}
	return true
}
