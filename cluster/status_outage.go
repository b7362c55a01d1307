package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/advice"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/ring"
)

// An outageLog logs loss of quorum.
type outageLog struct {
	self   *localNode
	peers  *peers.Directory
	driver *driver.Driver
}

// quietOutage is how long an outage stays out of the log if no member is silent or missing.
const quietOutage = 10 * time.Second

// logOutages logs the start and end of each confirmed outage.
func (o *outageLog) logOutages(ctx context.Context) error {
	var (
		began    bucket.Instant // of the outage that is in the log
		isLogged bool
	)
	for {
		woken := o.peers.Waiters().Next() // first, so that no change is missed
		start, isOut := o.driver.Outage().Start()
		if isLogged && (!isOut || start != began) {
			isLogged = false
			o.self.log.Info("quorum restored", "took", o.self.now().Sub(began))
		}
		if !isLogged && isOut && o.driver.Outage().IsCertain() && !o.self.leaving.Load() {
			// Nodes that start together briefly lack a quorum, although all respond.
			if silent, missing := o.peers.View().SilentHolders(), firstNames(o.driver.Absent()); len(silent)+len(missing) > 0 ||
				o.self.now().Sub(start) >= quietOutage {
				began, isLogged = start, true
				o.self.log.Warn("quorum lost; applying on_lost", "silent", silent, "missing", missing)
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-woken:
		case <-o.self.ticker.next():
		}
	}
}

const (
	noQuorumWarnAfter    = 3 * time.Second
	noQuorumWarnInterval = time.Minute
)

// warnWithoutQuorum periodically logs the missing members, and the command that restores a quorum.
func (o *outageLog) warnWithoutQuorum(ctx context.Context) error {
	if o.self.config.Role == RoleGateway {
		return nil
	}
	var (
		since, logged time.Time
		named         []ring.Member
	)
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-o.self.ticker.next():
		}
		now := time.Now()
		if o.peers.View() == nil || o.self.isGateway() || o.self.leaving.Load() || o.driver.IsDeciding(o.self.now()) {
			since, logged = time.Time{}, time.Time{}
			continue
		}
		if since.IsZero() {
			since = now
		}
		missing := firstNames(o.driver.Absent())
		if now.Sub(since) < noQuorumWarnAfter || now.Sub(logged) < noQuorumWarnInterval && slices.Equal(missing, named) {
			continue
		}
		if len(missing) == 0 {
			continue
		}
		logged, named = now, missing
		help := "restart them or, if they are permanently lost, run: " + ForgetCommand(missing)
		if o.self.config.Embedded {
			help = o.self.advise(advice.MissingHolders)
		}
		attrs := []any{"missing", missing, "silent", o.peers.View().SilentHolders(), "help", help}
		if o.driver.Outage().IsJoining() {
			o.self.log.Warn("waiting to join: the cluster has no quorum", attrs...)
		} else {
			o.self.log.Warn("still no quorum: too many members are missing", attrs...)
		}
	}
}

func firstNames(incarnations []core.Incarnation) []ring.Member {
	var ids []ring.Member
	for _, r := range incarnations[:min(len(incarnations), peers.MaxNames)] {
		ids = append(ids, r.ID)
	}
	return ids
}
