package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/lease"
	"github.com/noriahq/noria/ring"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// leases connects the client to package lease, which chooses keys, sizes and timing. It implements
// lease.Holders.
type leases struct {
	client      *Client
	name        string // unique borrower ID
	clock       *clock.Clock
	serial      atomic.Uint64
	borrower    *lease.Borrower
	pausedUntil atomic.Int64 // an Instant; see lendPause

	mu        sync.Mutex
	stop      context.CancelFunc // nil before the first lease; guarded by mu
	running   sync.WaitGroup
	isStarted atomic.Bool // stop is set
	isClosed  atomic.Bool
}

const (
	// A lease granted after lendTimeout would have expired.
	lendTimeout = lease.Duration

	// lendBytes bounds a lease request's size, excluding its check.
	lendBytes = 128

	// lendPause is the backoff when nodes do not support leases.
	lendPause = 10 * time.Second

	// renewTick is the interval of lease.Borrower.RenewDue.
	renewTick = 20 * time.Millisecond

	closeTimeout = time.Second
)

var errLeasesUnsupported = errors.New("the nodes do not grant leases")

func newLeases(c *Client) *leases {
	l := &leases{client: c, name: rand.Text(), clock: clock.New(time.Now())}
	l.borrower = lease.New(l, 0, nil)
	return l
}

// decide tries to allow r from a lease, filling the zero *d.
func (l *leases) decide(r *bucket.Request, d *bucket.Decision) bool {
	lease := l.find(r)
	if lease == nil {
		return false
	}
	return l.borrower.Spend(l.Now(), lease, r, d)
}

// find returns r's lease, or nil. Reservations need the holder.
func (l *leases) find(r *bucket.Request) *lease.Lease {
	if r.Reserve != 0 || l.isClosed.Load() {
		return nil
	}
	return l.borrower.Find(ring.Hash(r.Key), r.Key)
}

// leased is one request's tentative spend in an all-or-nothing check. Its hold keeps the tokens
// refundable until the other requests are decided.
type leased struct {
	index int
	hold  lease.Hold
}

// checkAll spends from leases and checks the rest remotely. A denial refunds the leases.
func (l *leases) checkAll(rs []bucket.Request, checkRemote func(rs []bucket.Request) (bucket.Decisions, error)) (bucket.Decisions, error) {
	all := make(bucket.Decisions, len(rs))
	spent := l.spendAll(rs, all)
	if len(spent) == 0 {
		return checkRemote(rs)
	}
	if len(spent) == len(rs) {
		keepAll(spent)
		return all, nil
	}
	rest := make([]bucket.Request, 0, len(rs)-len(spent))
	for i, next := 0, spent; i < len(rs); i++ {
		if len(next) > 0 && next[0].index == i {
			next = next[1:]
			continue
		}
		rest = append(rest, rs[i])
	}
	decisions, err := checkRemote(rest)
	if err == nil && decisions.Allowed() {
		keepAll(spent)
	} else {
		for _, s := range spent {
			if s.hold.PutBack() { // otherwise the holder already counts the tokens as spent
				all[s.index].Remaining += rs[s.index].Cost
			}
		}
	}
	if err != nil {
		return nil, err
	}
	for _, s := range spent {
		decisions = slices.Insert(decisions, s.index, all[s.index])
	}
	return decisions, nil
}

func keepAll(spent []leased) {
	for _, s := range spent {
		s.hold.Keep()
	}
}

// spendAll holds leased tokens where possible, storing decisions in all. It skips duplicate keys,
// because only the holder compares their limits.
func (l *leases) spendAll(rs []bucket.Request, all bucket.Decisions) (spent []leased) {
	for i := range rs {
		lease := l.find(&rs[i])
		if lease == nil || hasKeyTwice(rs, rs[i].Key) {
			continue
		}
		if hold, ok := l.borrower.Hold(l.Now(), lease, &rs[i], &all[i]); ok {
			spent = append(spent, leased{i, hold})
		}
	}
	return spent
}

func hasKeyTwice(rs []bucket.Request, key string) bool {
	count := 0
	for i := range rs {
		if rs[i].Key == key {
			count++
		}
	}
	return count > 1
}

// record feeds a node's decisions to hot key detection.
func (l *leases) record(rs []bucket.Request, ds bucket.Decisions) {
	now := l.Now()
	if int64(now) < l.pausedUntil.Load() || l.isClosed.Load() || !ds.Allowed() {
		return
	}
	for i := range rs {
		l.borrower.Record(now, ring.Hash(rs[i].Key), 0, &rs[i], &ds[i])
	}
	if !l.isStarted.Load() && l.borrower.Count() > 0 {
		l.start()
	}
}

// start starts the renewal goroutines once.
func (l *leases) start() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stop != nil || l.isClosed.Load() {
		return
	}
	ctx, stop := context.WithCancel(context.Background()) // the leases outlive the checks that begin them
	l.stop = stop
	l.isStarted.Store(true)
	l.running.Go(func() { _ = l.borrower.Run(ctx) })
	l.running.Go(func() { l.renewDue(ctx) })
}

func (l *leases) renewDue(ctx context.Context) {
	tick := time.NewTicker(renewTick)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			l.borrower.RenewDue()
		}
	}
}

// close disables leases and returns their tokens, within closeTimeout.
func (l *leases) close() {
	l.mu.Lock()
	l.isClosed.Store(true)
	stop := l.stop
	l.mu.Unlock()
	if stop == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	for l.borrower.Count() > 0 && ctx.Err() == nil { // an in-flight check may have started a lease
		l.borrower.ReturnAll(ctx)
	}
	stop()
	l.running.Wait()
}

// Now implements lease.Holders.
func (l *leases) Now() bucket.Instant { return bucket.Instant(l.clock.Now()) }

// Holds implements lease.Holders: a client holds nothing.
func (l *leases) Holds(ring.Partition) bool { return false }

// NextSerial implements lease.Holders.
func (l *leases) NextSerial() uint64 { return l.serial.Add(1) }

// Lend implements lease.Holders. Nodes relay r statelessly and the holder ignores duplicate
// serials, so it can be retried at any node. r.Kept is the unspent tokens that the client keeps,
// and r.Returned those that it returns.
func (l *leases) Lend(ctx context.Context, r lease.Renewal) (lease.Loan, error) {
	if int64(l.Now()) < l.pausedUntil.Load() {
		return lease.Loan{}, errLeasesUnsupported
	}
	ctx, cancel := context.WithTimeout(ctx, lendTimeout)
	defer cancel()
	resp, err := l.client.send(ctx, &call{bytes: checkBytes + lendBytes + len(r.Request.Key), idempotent: true, lend: &pb.LendRequest{
		Borrower: l.name, Check: checkOf(&r.Request), Serial: r.Serial, Rest: r.Kept, Back: r.Returned, LeaseNs: int64(r.Lease),
	}})
	// The node does not lend to clients, or not under this limit.
	if code := status.Code(err); code == codes.Unimplemented || code == codes.InvalidArgument {
		l.pausedUntil.Store(int64(l.Now()) + int64(lendPause))
	}
	if err != nil {
		return lease.Loan{}, err
	}
	grant := resp.GetLent()
	if grant.GetHeld() < 0 || grant.GetHeld() > bucket.MaxCost || grant.GetLeaseNs() <= 0 {
		return lease.Loan{}, fmt.Errorf("%w: a node responded with %d tokens for %d ns",
			errLeasesUnsupported, grant.GetHeld(), grant.GetLeaseNs())
	}
	return lease.Loan{
		Holder: ring.Member(grant.GetNode()), Level: grant.GetRemaining(), Leased: grant.GetHeld(), SetAside: grant.GetNext(),
		Lease: time.Duration(grant.GetLeaseNs()),
	}, nil
}
