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
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/lease"
	"github.com/noriahq/noria/ring"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// leases decides on requests by the tokens that holders have lent to this client. Package borrow chooses the keys, the
// number of tokens and the times, as it does in a node. leases implements lease.Holders, through which that package
// reaches the holders.
type leases struct {
	client   *Client
	name     string // of this client as a borrower; no other client ever has it
	clock    *clock.Clock
	serial   atomic.Uint64
	borrower *lease.Borrower
	pause    atomic.Int64 // the Instant before which no node is asked for tokens, because the nodes do not lend

	mu       sync.Mutex
	stop     context.CancelFunc // ends the goroutines of start; nil before the first lease; guarded by mu
	running  sync.WaitGroup     // the goroutines of start
	isBegun  atomic.Bool        // stop is set
	isClosed atomic.Bool        // no new lease is begun
}

const (
	// lendWait is how long a node may take to answer a request for a lease. A short lease would be over by then.
	lendWait = core.LeaseFor

	// lendBytes is an upper bound on the encoded size of a lease request, not counting its check.
	lendBytes = 128

	// lendPause is the pause after a node has answered that it does not lend to clients.
	lendPause = 10 * time.Second

	// renewTick is the interval at which some of the leases are checked for renewal; see lease.Borrower.RenewDue.
	renewTick = 20 * time.Millisecond

	// closeWait is how long Close waits until all tokens are given back.
	closeWait = time.Second
)

// errNotLent is the error of Lend for nodes that do not lend to clients.
var errNotLent = errors.New("the nodes do not grant leases")

func newLeases(c *Client) *leases {
	l := &leases{client: c, name: rand.Text(), clock: clock.New(time.Now())}
	l.borrower = lease.New(l, 0, nil)
	return l
}

// decide decides on r by a lease, and reports whether it could. If it could, *d is the decision; *d must be zero
// before the call.
func (l *leases) decide(r *bucket.Request, d *bucket.Decision) bool {
	lease := l.find(r)
	if lease == nil {
		return false
	}
	return l.borrower.Spend(l.Now(), lease, r, d)
}

// find returns the lease of r's key, or nil if there is none. Only the holder can make reservations.
func (l *leases) find(r *bucket.Request) *lease.Lease {
	if r.Reserve != 0 || l.isClosed.Load() {
		return nil
	}
	return l.borrower.Find(ring.Hash(r.Key), r.Key)
}

// The type leased describes one request that a lease has allowed as part of an all-or-nothing check.
type leased struct {
	index int // the position of the request in the check
	hold  lease.Hold
}

// checkAll decides on rs together. It calls ask for those requests that leases do not allow. If one of them is denied,
// the leases get their tokens back.
func (l *leases) checkAll(rs []bucket.Request, ask func(rs []bucket.Request) (bucket.Decisions, error)) (bucket.Decisions, error) {
	all := make(bucket.Decisions, len(rs))
	spent := l.spendAll(rs, all)
	if len(spent) == 0 {
		return ask(rs)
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
	answers, err := ask(rest)
	if err == nil && answers.Allowed() {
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
		answers = slices.Insert(answers, s.index, all[s.index])
	}
	return answers, nil
}

// keepAll records that the tokens of the given requests are spent.
func keepAll(spent []leased) {
	for _, s := range spent {
		s.hold.Keep()
	}
}

// spendAll allows those requests in rs that leases can cover, and stores their decisions in the slice all. It skips a
// key that has two requests, because only the holder compares their limits.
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

// record records ds, the decisions of a node on rs. A key with many checks gets a lease.
func (l *leases) record(rs []bucket.Request, ds bucket.Decisions) {
	now := l.Now()
	if int64(now) < l.pause.Load() || l.isClosed.Load() || !ds.Allowed() {
		return
	}
	for i := range rs {
		l.borrower.Record(now, ring.Hash(rs[i].Key), 0, &rs[i], &ds[i])
	}
	if !l.isBegun.Load() && l.borrower.Count() > 0 {
		l.start()
	}
}

// start starts the goroutines that renew leases, unless they run already.
func (l *leases) start() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stop != nil || l.isClosed.Load() {
		return
	}
	ctx, stop := context.WithCancel(context.Background()) // the leases outlive the checks that begin them
	l.stop = stop
	l.isBegun.Store(true)
	l.running.Go(func() { _ = l.borrower.Run(ctx) })
	l.running.Go(func() { l.renewDue(ctx) })
}

// renewDue makes the borrower renew leases in time, until ctx ends.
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

// close gives all tokens back, for which it waits closeWait at most. Afterwards leases decide on nothing.
func (l *leases) close() {
	l.mu.Lock()
	l.isClosed.Store(true)
	stop := l.stop
	l.mu.Unlock()
	if stop == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeWait)
	defer cancel()
	for l.borrower.Count() > 0 && ctx.Err() == nil { // a check that was under way may have begun another lease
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

// Lend implements lease.Holders. A node passes r on to the holder, and keeps nothing of it. So any node will do, and r
// may be sent to a second one: the holder ignores a serial number that it has already seen.
func (l *leases) Lend(ctx context.Context, r lease.Renewal) (lease.Loan, error) {
	if int64(l.Now()) < l.pause.Load() {
		return lease.Loan{}, errNotLent
	}
	ctx, cancel := context.WithTimeout(ctx, lendWait)
	defer cancel()
	answer, err := l.client.ask(ctx, &call{bytes: checkBytes + lendBytes + len(r.Request.Key), repeats: true, lend: &pb.LendRequest{
		Borrower: l.name, Check: checkOf(&r.Request), Serial: r.Serial, Rest: r.Rest, Back: r.Back, LeaseNs: int64(r.Lease),
	}})
	if code := status.Code(err); code == codes.Unimplemented || code == codes.InvalidArgument { // an older node finds no checks in the message
		l.pause.Store(int64(l.Now()) + int64(lendPause))
	}
	if err != nil {
		return lease.Loan{}, err
	}
	loan := answer.GetLent()
	if loan.GetHeld() < 0 || loan.GetHeld() > bucket.MaxCost || loan.GetLeaseNs() <= 0 {
		return lease.Loan{}, fmt.Errorf("%w: a node responded with %d tokens for %d ns", errNotLent, loan.GetHeld(), loan.GetLeaseNs())
	}
	return lease.Loan{
		Holder: ring.Member(loan.GetNode()), Level: loan.GetRemaining(), Held: loan.GetHeld(), Next: loan.GetNext(),
		Lease: time.Duration(loan.GetLeaseNs()),
	}, nil
}
