package cluster

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/advice"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/election"
	"github.com/noriahq/noria/cluster/internal/ledgersync"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/ring"
)

// readiness decides when a new node is ready, and finds the problems that keep it from being ready.
type readiness struct {
	self   *self
	peers  *peers.Directory
	driver *driver.Driver

	election *election.Election
	ledger   *ledgersync.Syncer
}

const (
	// convergeWait is how long a new node waits until the other members use the same ring. After
	// that it serves even if they do not.
	convergeWait = 5 * time.Second

	// restartQuorumWait is how long a node that restarts the cluster waits for a quorum before it
	// is ready. In an ordered start, the next node starts only then.
	restartQuorumWait = 3 * time.Second

	// problemsTick is how often a node logs that it is not ready.
	problemsTick = 10 * time.Second

	// maxProblems is the maximum number of lines in Status.Problems for each kind of problem.
	maxProblems = 8
)

// run closes the channel r.ready once the node has its partitions and the ledger, and the others
// use the same ring. Then it logs problems until ctx ends.
func (r *readiness) run(ctx context.Context) error {
	if err := r.awaitMembers(ctx); err != nil {
		return err
	}
	mayFetch := sync.OnceFunc(r.ledger.AllowFetch)
	if r.self.config.Role == RoleGateway { // it applies on_lost while there is no holder, and needs the ledger for that
		mayFetch()
	}
	if err := r.awaitHolder(ctx); err != nil {
		return err
	}
	mayFetch()
	if err := r.awaitSuccessions(ctx); err != nil {
		return err
	}
	if err := r.awaitAgreement(ctx); err != nil {
		return err
	}
	var logged time.Time
	for isHealthy := false; !isHealthy; { // a refusal may come only after the first check for problems
		err := r.awaitNoProblems(ctx, &logged)
		if err == nil {
			isHealthy, err = r.awaitPartitions(ctx)
		}
		if err == nil && isHealthy {
			err = wait.Poll(ctx, func() bool { isHealthy = r.ledger.HasStarted(); return isHealthy || len(r.problems()) > 0 })
		}
		if err != nil {
			return err
		}
	}
	close(r.self.ready)
	r.self.log.Info("serving", r.memberAttrs()...)
	return r.logProblems(ctx)
}

// memberAttrs returns the number of members as log attributes. It is 0 before the node has joined.
func (r *readiness) memberAttrs() []any {
	count := 0
	if v := r.peers.View(); v != nil {
		count = len(v.Members)
	}
	return []any{"members", count, "member_count", count}
}

// awaitMembers returns when the core's view has all members that gossip knows. Before that, the
// core may believe that this node is the only member, and then it lacks no partition. awaitMembers
// waits at most convergeWait after the first view, because some members may have gone.
func (r *readiness) awaitMembers(ctx context.Context) error {
	if err := wait.Poll(ctx, func() bool { return r.followsAll(nil) }); err != nil {
		return err
	}
	g := r.self.openGossip()
	soon, cancel := context.WithTimeout(ctx, convergeWait)
	defer cancel()
	err := wait.Poll(soon, func() bool { return r.followsAll(g.Members()) })
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return nil
	}
	return err
}

// followsAll reports whether the core has a view that contains all the given members.
func (r *readiness) followsAll(members []gossip.Member) bool {
	v := r.peers.Followed()
	return v != nil && v.HasAll(members)
}

// awaitRole makes a node with RoleAuto wait until it is a holder, or until other nodes hold all
// partitions and it is not needed. After some seconds it continues anyway, as a holder without a
// quorum does.
func (r *readiness) awaitRole(ctx context.Context) error {
	const most = 2 * convergeWait
	soon, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	err := wait.Poll(soon, func() bool {
		return !r.self.isGateway() || !r.election.IsCalled() && driver.Read(r.driver, (*core.Core).AllHeld)
	})
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		r.self.log.Warn("some keys have no holder yet; serving", "waited", most, "took", most)
		return nil
	}
	return err
}

// awaitHolder makes a gateway wait until it knows a holder. At a holder it returns immediately.
func (r *readiness) awaitHolder(ctx context.Context) error {
	if r.self.config.Role == RoleAuto {
		return r.awaitRole(ctx)
	}
	if !r.self.isGateway() {
		return nil
	}
	logged := time.Now().Add(time.Second - problemsTick)
	return wait.Poll(ctx, func() bool {
		if v := r.peers.View(); v != nil && len(v.Holders()) > 0 {
			return true
		}
		if time.Since(logged) >= problemsTick {
			logged = time.Now()
			r.self.log.Warn("not ready: this gateway has not discovered a holder", r.memberAttrs()...)
		}
		return false
	})
}

// awaitAgreement returns when all holders that respond use this node's ring. Before that, two nodes
// may both believe that they hold a key. It waits at most convergeWait, and returns an error only
// if ctx has ended.
func (r *readiness) awaitAgreement(ctx context.Context) error {
	soon, cancel := context.WithTimeout(ctx, convergeWait)
	defer cancel()
	var err error
	for began := time.Now(); err == nil && !r.haveSameRing(soon); { // each try asks all holders, so the tries become rarer
		err = wait.Sleep(soon, max(wait.PollTick, time.Since(began)/4))
	}
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		r.self.log.Warn("members have not converged on one ring yet; serving", "waited", convergeWait, "took", convergeWait)
		return nil
	}
	return err
}

// haveSameRing asks all holders for the epoch of their ring. It reports whether all that respond
// have the same epoch as this node.
func (r *readiness) haveSameRing(ctx context.Context) bool {
	v := r.peers.View()
	if v == nil {
		return false
	}
	var asks []*Ask
	for _, m := range v.Holders() {
		if m.Conn == nil {
			continue
		}
		a := r.peers.NewAsk(OpTake)
		a.Epoch, a.Wait = v.Table.Epoch(), r.self.config.PeerWait
		a.Checks = append(a.Checks, Check{Request: bucket.Request{Key: "?", Limit: bucket.Limit{Burst: 1}}})
		m.Conn.Ask(a)
		asks = append(asks, a)
	}
	isSame := true
	for _, a := range asks {
		select {
		case <-a.Finished():
			isSame = isSame && (a.Err != nil || a.Answer.Epoch == v.Table.Epoch())
			r.peers.ReleaseAsk(a)
		case <-ctx.Done():
			return false
		}
	}
	return isSame
}

// awaitPartitions returns when this node is admitted, has all partitions that it should hold, and
// its saved buckets are merged. It gives up if the number of missing partitions has not fallen for
// some seconds. If there are problems, it returns false immediately.
func (r *readiness) awaitPartitions(ctx context.Context) (isHealthy bool, err error) {
	const most = 2 * convergeWait
	began := time.Now()
	for fewest := math.MaxInt; ; {
		missing := driver.Read(r.driver, (*core.Core).Wants)
		if missing >= fewest {
			took := time.Since(began)
			r.self.log.Warn("partition transfer timed out; serving", "waited", took, "took", took)
			return isHealthy, nil
		}
		fewest = missing
		soon, cancel := context.WithTimeout(ctx, most)
		err = wait.Poll(soon, func() bool {
			isHealthy = len(r.problems()) == 0
			return !isHealthy || driver.Read(r.driver, func(c *core.Core) bool {
				return c.IsAdmitted() && !c.Lacks() && c.Unsaved() == 0 || time.Since(began) >= restartQuorumWait && len(c.Awaited()) > 0
			})
		})
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
			return isHealthy, err
		}
	}
}

// awaitNoProblems returns when there are no problems. It logs them every problemsTick. It keeps the
// time of the last such log line in *logged.
func (r *readiness) awaitNoProblems(ctx context.Context, logged *time.Time) error {
	return wait.Poll(ctx, func() bool {
		lines := r.problems()
		if len(lines) > 0 && time.Since(*logged) >= problemsTick {
			*logged = time.Now()
			r.self.log.Warn("not ready", "err", strings.Join(lines, "\n"))
		}
		return len(lines) == 0
	})
}

// logProblems logs problems that come up after the node has become ready, until ctx ends.
func (r *readiness) logProblems(ctx context.Context) error {
	tick := time.NewTicker(problemsTick)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
		if lines := r.problems(); len(lines) > 0 {
			r.self.log.Warn("no longer ready", "err", strings.Join(lines, "\n"))
		}
	}
}

// problems returns the reasons why this node runs but is not ready: a line for each node that
// advertises this node's address, then a heading and a line for each refusal.
func (r *readiness) problems() []string {
	g := r.self.openGossip()
	if g == nil {
		return nil
	}
	v := r.peers.View()
	lines := r.duplicateAddressProblems(v, g.Twins())
	if v == nil {
		return lines
	}
	if refusals := r.isolatingRefusals(v, r.refusals()); len(refusals) > 0 {
		lines = append(lines, "no other member accepts this node:")
		for _, refusal := range refusals {
			lines = append(lines, fmt.Sprintf("%s: %s", refusal.ID, refusal.Why))
		}
	}
	return lines
}

// refusals returns the members with which this node cannot communicate because one of the two
// rejects the other.
func (r *readiness) refusals() map[ring.Member]Refusal {
	reporter, ok := r.self.config.Transport.(RefusalReporter)
	if !ok {
		return nil
	}
	byID := map[ring.Member]Refusal{}
	for _, refusal := range reporter.Refusals() {
		byID[refusal.ID] = refusal
	}
	return byID
}

// duplicateAddressProblems returns a line for each node that advertises an address of this one. It
// skips a younger node if this node also has other members. That way a new node with a wrong
// address does not stop a node that works.
func (r *readiness) duplicateAddressProblems(v *peers.View, twins []gossip.Twin) (lines []string) {
	for _, t := range twins[:min(len(twins), maxProblems)] {
		if t.Boot > r.self.boot && v != nil && v.HasThird(r.self.name, t.ID) {
			continue
		}
		lines = append(lines, fmt.Sprintf("%s advertises this node's address, %s: %s", t.ID, t.Address, r.self.advise(advice.DuplicateAddress)))
	}
	return lines
}

// isolatingRefusals returns the refusals that keep this node from being ready. It returns none if
// this node can communicate with any other holder. If there is only one other holder, this node
// must also be at fault. If two nodes do not trust each other, the younger one is at fault.
func (r *readiness) isolatingRefusals(v *peers.View, refusals map[ring.Member]Refusal) (all []Refusal) {
	isFaulty := false
	for _, m := range v.Holders() {
		if m.Conn == nil {
			continue
		}
		refusal, ok := refusals[m.ID]
		if !ok {
			return nil
		}
		all = append(all, refusal)
		isFaulty = isFaulty || refusal.By == RefusedByMember || refusal.By == RefusedByBoth && m.Boot < r.self.boot
	}
	if !isFaulty && len(all) < 2 {
		return nil
	}
	return all[:min(len(all), maxProblems)]
}

// awaitSuccessions makes a new node with RoleAuto wait while holders retire, for
// election.SuccessorWait at most. It returns an error only if ctx has ended.
func (r *readiness) awaitSuccessions(ctx context.Context) error {
	if r.self.config.Role != RoleAuto {
		return nil
	}
	soon, cancel := context.WithTimeout(ctx, election.SuccessorWait)
	defer cancel()
	_ = wait.Poll(soon, func() bool { // after that time the node serves anyway
		v := r.peers.View()
		return v == nil || !slices.ContainsFunc(v.Holding, func(m *peers.Member) bool { return m.Retiring })
	})
	return ctx.Err()
}
