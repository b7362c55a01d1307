package cluster

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/internal/advice"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/persist"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// BeginAnew writes off lost spend, and returns the number of affected ("unknown") partitions. Their
// keys continue from the known spend, regardless of ColdStart, their rule for lost buckets. If the
// lost files return, their spend is added.
//
// If a holder does not respond, the error wraps protocol.ErrPeerSilent, and the others still apply it. Other
// errors wrap ErrNotReady.
func (n *Node) BeginAnew(ctx context.Context) (partitions int, err error) {
	defer n.guard.Catch(&err)
	reports, err := n.Reports(ctx, func(ring.Member) ReportQuery { return ReportQuery{BeginAnew: true} })
	for i := range reports {
		r := &reports[i]
		partitions += r.BegunAnew
		if r.Silent && r.Role != RoleGateway && err == nil {
			err = fmt.Errorf("%w: %s; try again", protocol.ErrPeerSilent, r.Node)
		}
	}
	return partitions, err
}

// ExplainUnknown says why this node cannot find out what some keys have spent: it names the missing
// nodes, and what an operator can do. It returns "" if nothing is missing.
func (n *Node) ExplainUnknown() string {
	defer n.guard.Catch(nil)
	if n.peers.View() == nil {
		return ""
	}
	var names []string
	for _, r := range n.driver.Absent() {
		if len(names) < peers.MaxNames {
			names = append(names, string(r.ID))
		}
	}
	missing := ""
	if len(names) > 0 {
		missing = " (missing nodes: " + strings.Join(names, ", ") + ")"
	}
	switch {
	case n.driver.Outage().IsCertain():
		return fmt.Sprintf("its spend is unknown without a quorum%s; %s", missing, n.self.advise(advice.MissingHolders))
	case missing != "" || n.unknown.unknownInCluster() > 0:
		return fmt.Sprintf("its spend is unknown%s; %s", missing, n.self.advise(advice.UnknownSpend))
	}
	return ""
}

// unknownSpend tracks the partitions whose spend the cluster has lost.
type unknownSpend struct {
	self        *localNode
	driver      *driver.Driver
	store       *store.Store
	stateStatus func() *StateStatus
	reports     func(context.Context, func(ring.Member) ReportQuery) ([]Report, error)

	count atomic.Pointer[unknownCount]
}

func (u *unknownSpend) writeOff() (partitions int) {
	u.driver.Step(func(c *core.Core, now bucket.Instant) { partitions = c.BeginAnew(now) })
	u.setUnknown(0)
	if partitions > 0 {
		u.self.log.Warn("lost spend written off; its keys start from their known usage", "partition_count", partitions)
	}
	return partitions
}

const (
	unknownPollInterval = 2 * time.Second

	unknownLogInterval = 10 * time.Minute
)

// watchUnknown logs the fraction of keys with lost spend while this node holds any, and the holders
// that it awaits.
func (u *unknownSpend) watchUnknown(ctx context.Context) error {
	var (
		last, total, awaited int
		logged               time.Time
	)
	for u.self.config.Role != RoleGateway {
		if err := clock.Sleep(ctx, unknownPollInterval); err != nil {
			return err
		}
		status := u.stateStatus()
		if status == nil {
			status = &StateStatus{Unknown: len(u.store.UnknownPartitions())}
		}
		if status.Unknown > 0 {
			total = u.announceUnknown(ctx, max(total, status.Unknown))
		}
		if len(status.Awaited) > 0 && len(status.Awaited) != awaited {
			u.self.log.Warn("waiting for a quorum of the holders in the saved state",
				"peer", status.Awaited, "help", u.self.advise(advice.MissingHolders))
		}
		awaited = len(status.Awaited)
		switch {
		case status.Unknown > 0 && (total != last || time.Since(logged) >= unknownLogInterval):
			logged = time.Now()
			u.self.log.Error("spend is unknown for some keys", "help", u.self.advise(advice.UnknownSpend),
				"partition_count", total, "percent_of_keys", 100*float64(total)/float64(u.driver.Partitions()))
		case status.Unknown == 0 && last > 0:
			u.self.log.Info("spend is known again for all keys on this node")
		}
		if status.Unknown == 0 {
			total = 0
		}
		last = total
	}
	return nil
}

// An unknownCount is an announced cluster-wide total.
type unknownCount struct {
	partitions int
	until      bucket.Instant
}

// announceUnknown broadcasts the last total, and returns the current one. The responses also drive
// core.Upgrade, the recovery from snapshots of a release without a journal.
func (u *unknownSpend) announceUnknown(ctx context.Context, last int) (total int) {
	var upgraded []int
	reports, _ := u.reports(ctx, func(ring.Member) ReportQuery { // without a view there are none
		return ReportQuery{Unknown: last, Upgraded: true}
	})
	for i := range reports {
		total += reports[i].Unknown
		if reports[i].Upgraded > 0 {
			upgraded = append(upgraded, reports[i].Upgraded)
		}
	}
	if len(upgraded) > 0 {
		u.driver.Step(func(c *core.Core, now bucket.Instant) { core.UpgradeOf(c).Finish(now, upgraded) })
	}
	return total
}

func (u *unknownSpend) setUnknown(partitions int) {
	u.count.Store(&unknownCount{min(partitions, u.driver.Partitions()), u.self.now() + bucket.Instant(unknownPollInterval*3/2)})
}

// unknownInCluster may be a few seconds stale.
func (u *unknownSpend) unknownInCluster() int {
	if c := u.count.Load(); c != nil && u.self.now() < c.until {
		return c.partitions
	}
	return 0
}

func (s Status) warnings(partitions int) (lines []string) {
	if s.UnknownPartitions > 0 {
		lines = append(lines, fmt.Sprintf("spend is unknown for %.1f%% of keys: %s",
			100*float64(s.UnknownPartitions)/float64(partitions), advice.UnknownSpend.For(s.Embedded)))
	}
	if s.SteppedDown == s.Node {
		lines = append(lines, s.Impaired)
	} else if s.SteppedDown != "" {
		lines = append(lines,
			fmt.Sprintf("%s has stepped down, and the other holders serve its keys; its status gives the reason", s.SteppedDown))
	}
	if s.State == nil {
		return lines
	}
	if s.Holders == 2 {
		lines = append(lines, persist.TwoVotersWarning)
	}
	if len(s.State.Awaited) > 0 {
		lines = append(lines,
			fmt.Sprintf("this node's persisted state lists other holders, and it is waiting for a quorum: %v", s.State.Awaited))
	} else if len(s.Missing) > 1 || len(s.Missing) == 1 && s.Missing[0] != s.SteppedDown {
		lines = append(lines, fmt.Sprintf("holders are missing: %v; %s",
			s.Missing[:min(len(s.Missing), peers.MaxNames)], advice.MissingHolders.For(s.Embedded)))
	}
	if s.State.JournalErr != "" && s.SteppedDown == s.Node {
		lines = append(lines, "the journal cannot be written: "+s.State.JournalErr)
	} else if s.State.JournalErr != "" {
		lines = append(lines, "checks with sync durability follow on_lost, because the journal cannot be written: "+s.State.JournalErr)
	}
	return lines
}
