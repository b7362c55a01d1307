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
	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/advice"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/election"
	"github.com/noriahq/noria/cluster/internal/ledgersync"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// readiness decides when a new node is ready, and explains why it is not.
type readiness struct {
	self   *localNode
	peers  *peers.Directory
	driver *driver.Driver

	election *election.Election
	ledger   *ledgersync.Syncer

	heirView *peers.View      // the view of heirTo; only run uses both
	heirTo   []ring.Partition // whose replicas this node keeps
}

const (
	// convergeWait bounds the wait for all members to use the same ring.
	convergeWait = 5 * time.Second

	// restartQuorumWait bounds the wait for a quorum after a cluster restart. In an ordered start,
	// the next node starts only once this one is ready.
	restartQuorumWait = 3 * time.Second

	problemLogInterval = 10 * time.Second

	// maxProblems bounds the Status.Problems lines of each kind.
	maxProblems = 8
)

// run marks the node ready once it has its partitions, its replicas and the ledger (overrides and
// API keys), and the ring has converged. Then it logs problems.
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
	for isHealthy := false; !isHealthy; { // a peer may reject this node after the first check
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

func (r *readiness) memberAttrs() []any {
	count := 0
	if v := r.peers.View(); v != nil {
		count = len(v.Members)
	}
	return []any{"member_count", count}
}

// awaitMembers waits until the core's view has all gossiped members; a core that believes it is
// alone would not wait for any partition. The wait is bounded, because members may be gone.
func (r *readiness) awaitMembers(ctx context.Context) error {
	if err := wait.Poll(ctx, func() bool { return r.viewHasAll(nil) }); err != nil {
		return err
	}
	g := r.self.openGossip()
	soon, cancel := context.WithTimeout(ctx, convergeWait)
	defer cancel()
	err := wait.Poll(soon, func() bool { return r.viewHasAll(g.Members()) })
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return nil
	}
	return err
}

func (r *readiness) viewHasAll(members []gossip.Member) bool {
	v := r.peers.Followed()
	return v != nil && v.HasAll(members)
}

// awaitRole waits, with a timeout, until a RoleAuto node is a holder or is not needed as one.
func (r *readiness) awaitRole(ctx context.Context) error {
	const timeout = 2 * convergeWait
	soon, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := wait.Poll(soon, func() bool {
		return !r.self.isGateway() || !r.election.IsSelected() && driver.Read(r.driver, (*core.Core).AllHeld)
	})
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		r.self.log.Warn("some keys have no holder yet; serving", "waited", timeout)
		return nil
	}
	return err
}

// awaitHolder makes a gateway wait until it knows a holder.
func (r *readiness) awaitHolder(ctx context.Context) error {
	if r.self.config.Role == RoleAuto {
		return r.awaitRole(ctx)
	}
	if !r.self.isGateway() {
		return nil
	}
	logged := time.Now().Add(time.Second - problemLogInterval)
	return wait.Poll(ctx, func() bool {
		if v := r.peers.View(); v != nil && len(v.Holders()) > 0 {
			return true
		}
		if time.Since(logged) >= problemLogInterval {
			logged = time.Now()
			r.self.log.Warn("not ready: this gateway has not discovered a holder", r.memberAttrs()...)
		}
		return false
	})
}

// awaitAgreement waits until all responsive holders use this node's ring; before that, two may
// claim one key. A timeout is not an error.
func (r *readiness) awaitAgreement(ctx context.Context) error {
	soon, cancel := context.WithTimeout(ctx, convergeWait)
	defer cancel()
	var err error
	for began := time.Now(); err == nil && !r.haveSameRing(soon); { // each attempt queries all holders, so back off
		err = clock.Sleep(soon, max(wait.PollTick, time.Since(began)/4))
	}
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		r.self.log.Warn("members have not converged on one ring yet; serving", "waited", convergeWait)
		return nil
	}
	return err
}

func (r *readiness) haveSameRing(ctx context.Context) bool {
	v := r.peers.View()
	if v == nil {
		return false
	}
	var reqs []*protocol.Request
	for _, m := range v.Holders() {
		if m.Conn == nil {
			continue
		}
		req := r.peers.NewRequest(protocol.OpTake)
		req.Epoch, req.Wait = v.Table.Epoch(), r.self.config.PeerWait
		req.Checks = append(req.Checks, protocol.Check{Request: bucket.Request{Key: "?", Limit: bucket.Limit{Burst: 1}}})
		m.Conn.Send(req)
		reqs = append(reqs, req)
	}
	isSame := true
	for _, req := range reqs {
		select {
		case <-req.Finished():
			isSame = isSame && (req.Err != nil || req.Response.Epoch == v.Table.Epoch())
			r.peers.ReleaseRequest(req)
		case <-ctx.Done():
			return false
		}
	}
	return isSame
}

// awaitPartitions waits until this node is admitted, holds its partitions, has merged its saved
// buckets, and has its replicas. It gives up when progress stops, and returns false on any problem.
func (r *readiness) awaitPartitions(ctx context.Context) (isHealthy bool, err error) {
	const timeout = 2 * convergeWait
	began := time.Now()
	for fewest := math.MaxInt; ; {
		missing := driver.Read(r.driver, (*core.Core).Wants) + r.missingReplicas()
		if missing >= fewest {
			took := time.Since(began)
			r.self.log.Warn("partition transfer timed out; serving", "waited", took)
			return isHealthy, nil
		}
		fewest = missing
		soon, cancel := context.WithTimeout(ctx, timeout)
		err = wait.Poll(soon, func() bool {
			isHealthy = len(r.problems()) == 0
			return !isHealthy || driver.Read(r.driver, hasPartitions) && r.missingReplicas() == 0 ||
				time.Since(began) >= restartQuorumWait && len(driver.Read(r.driver, (*core.Core).Awaited)) > 0
		})
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
			return isHealthy, err
		}
	}
}

func hasPartitions(c *core.Core) bool {
	return c.IsAdmitted() && !c.LacksPartitions() && c.Unmerged() == 0
}

// missingReplicas counts the partitions that this node is heir to, but has no replica of yet. In a
// new cluster, the founder has their only copy.
func (r *readiness) missingReplicas() int {
	v := r.peers.Followed()
	if v == nil || r.self.isGateway() {
		return 0
	}
	if v != r.heirView {
		r.heirView = v
		r.heirTo, _ = v.HeirTo() // a holder that cannot build this ring sends no replicas either
	}
	return driver.Read(r.driver, func(c *core.Core) int { return c.MissingReplicas(r.heirTo) })
}

func (r *readiness) awaitNoProblems(ctx context.Context, logged *time.Time) error {
	return wait.Poll(ctx, func() bool {
		lines := r.problems()
		if len(lines) > 0 && time.Since(*logged) >= problemLogInterval {
			*logged = time.Now()
			r.self.log.Warn("not ready", "err", strings.Join(lines, "\n"))
		}
		return len(lines) == 0
	})
}

func (r *readiness) logProblems(ctx context.Context) error {
	tick := time.NewTicker(problemLogInterval)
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

// problems returns the lines of Status.Problems.
func (r *readiness) problems() []string {
	g := r.self.openGossip()
	if g == nil {
		return nil
	}
	v := r.peers.View()
	lines := r.duplicateAddressProblems(v, g.AddrConflicts())
	if v == nil {
		return lines
	}
	if rejections := r.isolatingRejections(v, r.rejections()); len(rejections) > 0 {
		lines = append(lines, "no other member accepts this node:")
		for _, rejection := range rejections {
			lines = append(lines, fmt.Sprintf("%s: %s", rejection.ID, rejection.Reason))
		}
	}
	return lines
}

// rejections returns the members that reject this node, or that it rejects.
func (r *readiness) rejections() map[ring.Member]protocol.Refusal {
	reporter, ok := r.self.config.Transport.(protocol.RefusalReporter)
	if !ok {
		return nil
	}
	byID := map[ring.Member]protocol.Refusal{}
	for _, rejection := range reporter.Refusals() {
		byID[rejection.ID] = rejection
	}
	return byID
}

// duplicateAddressProblems lists the nodes that advertise this node's address. It skips newer ones
// if this node has other peers, so that a misconfigured newcomer cannot stop it.
func (r *readiness) duplicateAddressProblems(v *peers.View, duplicates []gossip.AddrConflict) (lines []string) {
	for _, t := range duplicates[:min(len(duplicates), maxProblems)] {
		if t.Boot > r.self.boot && v != nil && v.HasThird(r.self.name, t.ID) {
			continue
		}
		lines = append(lines,
			fmt.Sprintf("%s advertises this node's address, %s: %s", t.ID, t.Address, r.self.advise(advice.DuplicateAddress)))
	}
	return lines
}

// isolatingRejections returns the rejections that cut this node off from the holders. It returns
// nil if any other holder is reachable, or if the only other one is at fault. On mutual distrust,
// the newer node is at fault.
func (r *readiness) isolatingRejections(v *peers.View, rejections map[ring.Member]protocol.Refusal) (all []protocol.Refusal) {
	isFaulty := false
	for _, m := range v.Holders() {
		if m.Conn == nil {
			continue
		}
		rejection, ok := rejections[m.ID]
		if !ok {
			return nil
		}
		all = append(all, rejection)
		isFaulty = isFaulty || rejection.By == protocol.RefusedByMember || rejection.By == protocol.RefusedByBoth && m.Boot < r.self.boot
	}
	if !isFaulty && len(all) < 2 {
		return nil
	}
	return all[:min(len(all), maxProblems)]
}

// successionWait bounds awaitSuccessions. It equals an embedded node's drain timeout, and ends
// before noria.Start gives up.
const successionWait = 20 * time.Second

// awaitSuccessions makes a new RoleAuto node wait while leaving holders hand off to their successors,
// and until those have replicas and votes. That holds back a rollout's next wave, which would
// compete with them for CPU.
func (r *readiness) awaitSuccessions(ctx context.Context) error {
	if r.self.config.Role != RoleAuto {
		return nil
	}
	isBeingReplaced := func(m *peers.Member) bool { return m.Retiring || m.Successor != 0 && !m.Finishing }
	soon, cancel := context.WithTimeout(ctx, successionWait)
	defer cancel()
	_ = wait.Poll(soon, func() bool { // serve anyway on timeout
		v := r.peers.View()
		return v == nil || !slices.ContainsFunc(v.Holding, isBeingReplaced)
	})
	return ctx.Err()
}
