package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/ring"
)

// BeginAnew gives up the spending that the fleet has lost. The keys of all unknown partitions go on from what is known, whatever their
// ColdStart is. If the lost files return later, the larger debt counts. It returns the number of these partitions.
//
// It asks all members. If a holder does not answer, the error wraps ErrPeerSilent, and the others have done their part. Other errors
// wrap ErrNotReady.
func (n *Node) BeginAnew(ctx context.Context) (partitions int, err error) {
	defer n.catch(&err)
	reports, err := n.Reports(ctx, func(ring.Member) Question { return Question{BeginAnew: true} })
	for i := range reports {
		r := &reports[i]
		if partitions += r.BegunAnew; r.Silent && r.Role != RoleGateway && err == nil {
			err = fmt.Errorf("%w: %s; try again", ErrPeerSilent, r.Node)
		}
	}
	return partitions, err
}

// beginAnew is this node's part of BeginAnew.
func (d *driver) beginAnew() (partitions int) {
	d.stepCore(func(c *core.Core, now bucket.Instant) { partitions = c.BeginAnew(now) })
	if partitions > 0 {
		d.log.Warn("lost spending is given up, its keys begin anew", "partition_count", partitions)
	}
	return partitions
}

const (
	// unknownTick is how often a node looks for unknown partitions.
	unknownTick = 2 * time.Second

	// remindEvery is how often it logs that their number is still the same.
	remindEvery = 10 * time.Minute
)

// logUnknown logs the share of all keys whose spending this node lacks, and the holders for which it waits. It runs until ctx ends.
func (s *saver) logUnknown(ctx context.Context) error {
	var (
		last, awaited int
		logged        time.Time
	)
	for s.dir != nil {
		if err := s.sleep(ctx, unknownTick); err != nil {
			return err
		}
		status := s.stateStatus()
		if len(status.Awaited) > 0 && len(status.Awaited) != awaited {
			s.log.Warn("this node's files name other holders, and it decides nothing until a majority is back; "+
				"if they are gone for good, run: noria members forget NAME", "peer", status.Awaited)
		}
		switch awaited = len(status.Awaited); {
		case status.Unknown > 0 && (status.Unknown != last || time.Since(logged) >= remindEvery):
			logged = time.Now()
			s.log.Error("the spending of some keys is unknown; start the nodes that have it, or run: noria state begin-anew",
				"partition_count", status.Unknown, "percent_of_keys", 100*float64(status.Unknown)/float64(s.core.Partitions))
		case status.Unknown == 0 && last > 0:
			s.log.Info("this node holds no more keys whose spending is unknown")
		}
		last = status.Unknown
	}
	return nil
}
