package lease

import (
	"cmp"
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/ring"
)

// Holders connects a Borrower to the keys' holders.
type Holders interface {
	// Now returns the time.
	Now() bucket.Instant

	// Holds reports whether this node itself holds p.
	Holds(p ring.Partition) bool

	// NextSerial returns a strictly increasing number.
	NextSerial() uint64

	// Lend sends r to its partition's holder and blocks until the response or ctx's end. It returns
	// ErrHeldHere if this node is the holder, or another error if none responds.
	Lend(ctx context.Context, r Renewal) (Loan, error)
}

// ErrHeldHere is the error of Holders.Lend for a key that this node holds.
var ErrHeldHere = errors.New("this node holds the key")

// A Renewal requests or returns leased tokens.
type Renewal struct {
	Partition ring.Partition
	Request   bucket.Request // Cost is the desired total of tokens; 0 ends the lease
	Serial    uint64         // increases per key
	Kept      int64          // unspent tokens kept
	Returned  int64          // tokens returned
	Lease     time.Duration  // requested duration
}

// A Loan is the holder's response to a Renewal: the granted lease.
type Loan struct {
	Holder   ring.Member
	Level    int64         // tokens left in the bucket
	Leased   int64         // total leased to the node
	SetAside int64         // granted at the next renewal, once the holder's heir has recorded them
	Lease    time.Duration // validity, from when the request was sent; 0 means core.LeaseFor
}

const (
	// maxRenewals bounds the queue. The key's next check requeues a dropped renewal.
	maxRenewals = 1 << 12

	maxConcurrentRenewals = 64

	partialGrantBackoff = 50 * time.Millisecond

	// pendingGrantBackoff is the initial backoff while tokens are set aside (Loan.SetAside) but not
	// yet granted.
	pendingGrantBackoff = 5 * time.Millisecond
)

// A renewal renews a lease, or returns it if end is set. It holds the lease's busy flag.
type renewal struct {
	lease *Lease
	end   bool
}

// queueRenewal queues l unless it is busy. It does not block.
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

// Run renews and returns leases until ctx ends. It works concurrently, because holders may respond
// slowly when many keys turn hot.
func (b *Borrower) Run(ctx context.Context) error {
	var all errgroup.Group
	all.SetLimit(maxConcurrentRenewals)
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

// renewQueued processes r and any backlog, reusing the goroutine's grown stack.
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

func (b *Borrower) renew(ctx context.Context, l *Lease, end bool) {
	sent := b.holders.Now()
	if l.returned || !end && l.lastRenewalFailed && int64(sent) < l.notBefore.Load() { // queued just before the backoff began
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
		b.returnLease(ctx, l, r, sent)
		return
	}
	if sent >= l.tokens.Until() { // otherwise the holder would count the expired tokens as spent
		r.Returned = l.tokens.End(sent)
	}
	r.Kept = l.tokens.Report(sent)
	loan, err := b.holders.Lend(ctx, r)
	l.lastRenewalFailed = err != nil
	switch {
	case err == nil && r.Kept > 0 && loan.Leased+loan.SetAside == 0: // the limit changed, so the holder recalls the tokens
		b.renew(ctx, l, true)
	case err == nil:
		l.onGrant(sent, b.holders.Now(), r, loan)
	case errors.Is(err, ErrHeldHere): // this node has become the holder
		l.returned = true
		b.remove(l)
	default:
		l.notBefore.Store(int64(b.holders.Now()) + int64(failedRenewalBackoff()))
	}
}

// failedRenewalBackoff follows a renewal without a response. The holder may have granted tokens
// that never arrived, and would count them as spent at the next report. After the backoff it has
// recorded the lease as lost, even if the renewal extended it at the last moment.
func failedRenewalBackoff() time.Duration { return 2 * core.LeaseOver(core.LeaseFor) }

// returnLease ends l and refunds its tokens. It removes l first, so that the key's next lease has a
// larger serial.
func (b *Borrower) returnLease(ctx context.Context, l *Lease, r Renewal, sent bucket.Instant) {
	l.returned = true
	b.remove(l)
	r.Returned = l.tokens.End(sent) // sent even if 0, to release tokens that are set aside
	if l.lastRenewalFailed && int64(sent) < l.notBefore.Load() {
		return // see failedRenewalBackoff
	}
	_, _ = b.holders.Lend(ctx, r) // on failure, the tokens count as spent at expiry
}

func (l *Lease) onGrant(sent, now bucket.Instant, r Renewal, loan Loan) {
	l.holder.Store(&loan.Holder)
	l.level.Store(min(loan.Level, l.request.Limit.Burst))
	lasts := cmp.Or(loan.Lease, core.LeaseFor)
	l.tokens.OnResponse(sent, r.Kept, loan.Leased, lasts) // makes the tokens spendable
	l.requestedAt, l.granted = sent, l.tokens.Left()
	want := r.Request.Cost
	l.renewBelow.Store(max(want/2, 1))
	notBefore := int64(now)
	switch {
	case loan.Leased >= want:
	case loan.Leased <= r.Kept && loan.SetAside > 0: // set aside, and about to be granted
		l.backoff = min(max(2*l.backoff, pendingGrantBackoff), partialGrantBackoff)
		notBefore += int64(l.backoff)
	default:
		notBefore += int64(partialGrantBackoff)
	}
	if loan.Leased > r.Kept {
		l.backoff = 0
	}
	l.notBefore.Store(notBefore)
}

// renewRound is the number of RenewDue calls, 20 ms apart, that visit every lease.
const renewRound = 5

// RenewDue scans a batch of leases without blocking. It queues expiring ones for renewal, or for
// return if this node has become their holder.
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
		isDue := !l.returned && now.Sub(l.requestedAt) >= core.LeaseFor/2 && int64(now) >= l.notBefore.Load()
		l.busy.Store(false)
		if isDue {
			b.queueRenewal(l, b.holders.Holds(l.partition))
		}
	}
}

// ReturnAll returns all leases, blocking until done or ctx ends. It waits for in-flight renewals,
// so Run must be running.
func (b *Borrower) ReturnAll(ctx context.Context) {
	b.mu.Lock()
	leases := append([]*Lease(nil), b.leases...)
	b.mu.Unlock()
	var all errgroup.Group
	all.SetLimit(maxConcurrentRenewals)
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

const renewalTick = time.Millisecond

// awaitRenewal acquires l.busy, or returns false if ctx ends first.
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
