package cluster

import (
	"cmp"
	"context"
	"fmt"
	"math"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/advice"
	"github.com/noriahq/noria/cluster/internal/backlog"
	"github.com/noriahq/noria/cluster/internal/commit"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/denials"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/election"
	"github.com/noriahq/noria/cluster/internal/evacuation"
	"github.com/noriahq/noria/cluster/internal/holds"
	"github.com/noriahq/noria/cluster/internal/ledgersync"
	"github.com/noriahq/noria/cluster/internal/members"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/persist"
	"github.com/noriahq/noria/cluster/internal/scan"
	"github.com/noriahq/noria/cluster/internal/share"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/lease"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// This file connects the parts of a Node.

func (n *Node) openPeers(params ring.Params) (err error) {
	n.chargeNow = make(chan struct{}, 1)
	n.peers, err = peers.New(peers.Config{
		Self: n.self.name, Ring: params, Transport: n.self.config.Transport, Now: n.self.now,
		OnConnect:    func(m *gossip.Member) { n.detector.OnConnect(m) },
		OnDisconnect: func(m *gossip.Member) { n.detector.OnDisconnect(m) },
		OnError: func(m *gossip.Member, err error) {
			n.driver.Wake()            // the next tick finds out whether this is an outage
			n.detector.OnError(m, err) // finds out whether the process has exited, or the link is broken
		},
		OnResponse: func(m *gossip.Member) {
			n.detector.OnResponse(m)
			wait.Signal(n.chargeNow)
		},
	})
	return err
}

func (n *Node) openCore(partitions int) error {
	c := n.self.config
	newStore := func(maxKeys, limitKeys int) (*store.Store, error) {
		store, err := store.New(store.Config{
			Partitions: partitions, MaxKeys: maxKeys, LimitKeys: limitKeys, MaxReservations: c.MaxReservations, Epoch: n.self.base,
			OnQuotaDropped: n.capacity.dropped.add, OnQuotaRejected: n.capacity.rejected.add, KeepQuotas: c.KeepQuotas,
		})
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrConfig, err)
		}
		return store, nil
	}
	var err error
	if n.store, err = newStore(c.MaxKeys, c.LimitKeys); err != nil {
		return err
	}
	// While heirs change, or if failure domains are uneven, a node is the heir of two holders.
	maxKeys, _ := n.store.Capacity()
	if n.replicas, err = newStore(2*min(maxKeys, math.MaxInt/2), 0); err != nil {
		return err
	}
	config := core.Config{
		Self: n.self.name, Boot: n.self.boot, Gateway: n.self.isGateway(), Store: n.store, Replicas: n.replicas, Partitions: partitions,
		MayBootstrap: !c.hasSeeds() || c.Alone, Fence: c.Fence, ForgetAfter: c.ForgetAfter, MoveRate: c.MoveRate,
		AwaitCharges: true, Encodes: true, DefersExport: true, StallAfter: c.PeerWait, Epoch: n.self.base,
	}
	n.voterFile, config.Voters = persist.OpenVoterFile(c.State, n.self.log)
	config.NewSaved = func() *store.Store {
		saved, _ := newStore(3*min(maxKeys, math.MaxInt/3), 0) // buckets plus replicas; the config was validated above
		return saved
	}
	if c.State != nil {
		config.Journal, config.SaveVoters, config.Saved = n.journal.Record, n.voterFile.Save, config.NewSaved()
	}
	n.driver, err = driver.New(driver.Config{
		Core: config, Peers: n.peers, Guard: n.guard, Events: n.self.events, Clock: n.self.clock, Log: n.self.log,
		Commit: n.journal.Commit,
	})
	return err
}

func (n *Node) connectRequestPath() {
	maxKeys, _ := n.store.Capacity()
	shares := share.New(n.self.base, maxKeys)
	n.forwarder = forwarder{self: &n.self, peers: n.peers, driver: n.driver}
	n.forwarder.lastHold.Store(n.self.boot) // above every Request.Hold of earlier incarnations, which other nodes may still remember
	n.borrower = lease.New(lender{&n.forwarder}, telemetry.SampleEvery, n.hot.AddLeased)

	n.denials = denials.Cache{Routes: n.driver, View: n.peers.View, Now: n.self.now, Hot: n.hot, PeerWait: n.self.config.PeerWait}

	n.fallback = fallback{
		self: &n.self, guard: n.guard, driver: n.driver, chargeNow: n.chargeNow, shares: shares, charges: newChargeQueue(),
	}
	n.holder = holder{
		self: &n.self, guard: n.guard, peers: n.peers, driver: n.driver, store: n.store, journal: n.journal, forwarder: &n.forwarder,
		chargeNow: n.chargeNow, denials: &n.denials, borrower: n.borrower, fallback: &n.fallback,
	}
	n.holder.committer = commit.New(commit.Config{
		Driver: n.driver, Peers: n.peers, Journal: n.journal, Guard: n.guard, Now: n.self.now,
		PeerWait: n.self.config.PeerWait, SlowWait: n.forwarder.slowPeerWait(),
	})
	n.holder.grants, n.refunds = holds.New(holds.Config{
		Now: n.self.now, Routes: n.driver, Store: n.store, Peers: n.peers, Tasks: n.guard, SendRefund: n.holder.sendQueuedRefund,
		PeerWait: n.self.config.PeerWait, SlowWait: n.forwarder.slowPeerWait(), MinPause: minBackoffStep, MaxPause: maxBackoffStep,
	})
	n.holder.refunds = n.refunds
	n.charger = charger{
		self: &n.self, guard: n.guard, peers: n.peers, driver: n.driver, forwarder: &n.forwarder, holder: &n.holder, fallback: &n.fallback,
		chargeNow: n.chargeNow, shares: shares,
	}
	n.driver.OnFailovers = n.charger.onFailovers
	n.checker = checker{
		self: &n.self, guard: n.guard, peers: n.peers, driver: n.driver, store: n.store, journal: n.journal, forwarder: &n.forwarder,
		holder: &n.holder, borrower: n.borrower, denials: &n.denials, fallback: &n.fallback, refunds: n.refunds,
		backlog: backlog.New(n.self.log),
	}
}

// connectMembership makes the parts that join the cluster and share its state.
func (n *Node) connectMembership() {
	c := &n.self.config
	n.detector = members.NewDetector(members.DetectorConfig{
		Self: n.self.name, Transport: c.Transport, Core: n.driver, Find: c.FindSeeds, NextTick: n.self.ticker.next, Log: n.self.log,
		IsSlow: n.peers.IsSlow,
	})
	n.membership = membership{
		self: &n.self, guard: n.guard, peers: n.peers, driver: n.driver, forwarder: &n.forwarder, detector: n.detector,
		joiner: newJoiner(n),
		election: election.New(election.Config{
			Self: n.self.name, Boot: n.self.boot, Auto: c.Role == RoleAuto, Gateway: c.Role == RoleGateway,
			Holders: c.Holders, Log: n.self.log,
			Now: n.self.now, IsLeaving: n.self.leaving.Load, Inspect: n.driver.Inspect,
			Keys: func() (count, most int) { most, _ = n.store.Capacity(); return n.store.Stats().Keys, most },
		}),
	}
	n.ledger = ledgersync.New(ledgersync.Config{
		Core: n.driver, Peers: n.peers, Self: n.self.name, Boot: n.self.boot, GatewayOnly: c.Role == RoleGateway,
		Dir: c.State, Log: n.self.log,
		QuorumAdvice: n.self.advise(advice.MissingHolders), ForgetAfter: cmp.Or(c.ForgetAfter, timing.ForgetAfter),
		QuorumWait: restartQuorumWait, LogEvery: problemLogInterval,
		Now: n.self.now, IsGateway: n.self.isGateway, IsLeaving: n.self.leaving.Load, Problems: n.readiness.problems,
		NextTick: n.self.ticker.next,
		Gossiped: func() gossip.View { return n.self.openGossip().View() }, OnAmend: n.self.events.AddChanges,
	})
	n.evacuator = evacuation.New(evacuation.Config{
		Driver: n.driver, Peers: n.peers, Transport: c.Transport, Log: n.self.log,
		HasState: c.State != nil && !c.Embedded, // a service's next process may overlap, with another directory
		Gossiped: func() gossip.View { return n.self.openGossip().View() },
	})
	n.readiness = readiness{self: &n.self, peers: n.peers, driver: n.driver, election: n.membership.election, ledger: n.ledger}
	n.saver = persist.NewSaver(persist.Config{
		Core: n.driver, Self: n.self.name, Dir: c.State, Ring: c.Ring.String(), Boot: n.self.boot, Every: c.StateEvery, Log: n.self.log,
		Now: n.self.now, View: n.peers.View, Modified: n.store.Modified, PanicErr: n.guard.Err,
	}, n.journal)
	n.unknown = unknownSpend{self: &n.self, driver: n.driver, store: n.store, stateStatus: n.stateStatus, reports: n.Reports}
	n.scans = scan.NewQueue[ListedKey, *LookupResult]()
}

// tasks returns the background tasks, one goroutine each. A task must return when ctx ends, and may
// return nil earlier. An error or panic stops the node. For light periodic work, use n.self.ticker
// instead of a timer.
func (n *Node) tasks(g *gossip.Gossip) []func(ctx context.Context) error {
	outages := outageLog{self: &n.self, peers: n.peers, driver: n.driver}
	return []func(context.Context) error{
		g.Run,
		func(ctx context.Context) error {
			return n.self.config.Transport.Serve(ctx, n.self.hello(), peerHandler{n})
		},
		func(ctx context.Context) error { return n.membership.watchMembers(ctx, g) },
		func(ctx context.Context) error { return n.membership.joiner.Join(ctx, g) },
		func(ctx context.Context) error { return n.membership.joiner.Rejoin(ctx, g) },
		func(ctx context.Context) error { return n.membership.joiner.ServeAlone(ctx, g) },
		n.membership.joiner.SaveKnown,
		func(ctx context.Context) error { return n.detector.Run(ctx, g) },
		members.ViewSync{Gossip: g, NextTick: n.self.ticker.next, Divergent: n.driver.Divergent}.Run,
		n.readiness.run,
		outages.warnWithoutQuorum,
		func(ctx context.Context) error {
			return n.voterFile.WarnOfTwoVoters(ctx, n.self.ticker.next, n.driver.Outage().Voters)
		},
		outages.logOutages,
		n.fallback.logUndecided,
		n.runCore,
		n.runSweeps,
		n.probeRunQueue,
		n.scans.Run,
		n.charger.run,
		n.refunds.Run,
		n.saver.Run,
		func(ctx context.Context) error {
			return n.voterFile.Run(ctx, func(seq uint64) {
				n.driver.Step(func(c *core.Core, now bucket.Instant) { c.VotersSaved(now, seq) })
			})
		},
		n.saver.WriteJournal,
		n.saver.SyncJournal,
		n.unknown.watchUnknown,
		n.ledger.Run,
		n.ledger.RunWriter,
		n.borrower.Run,
	}
}
