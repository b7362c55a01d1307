package driver

import (
	"log/slog"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/ring"
)

// promotionWait is how long a gateway remembers a lost holder, which it may be elected to replace.
const promotionWait = 10 * time.Second

// A Failover sums up the batches in which this node takes over from lost holders, for one log line.
// It is guarded by Driver.mu.
type Failover struct {
	progress
	unopened int // takeovers not served yet, because they wait for other nodes' degraded charges
}

// A progress has the figures of one failover.
type progress struct {
	lost           []ring.Member  // holders that left the view
	wasDraining    bool           // lost is one holder, which has probably handed off everything
	since          bucket.Instant // when the first of them fell silent or left the view
	lostAt         bucket.Instant // when the last of them left the view
	servedAt       bucket.Instant // of the last batch
	promoted, cold int            // partitions taken over with and without a replica
}

// Failover returns the node's failover. Use it only within Step.
func (d *Driver) Failover() *Failover { return &d.failover }

// Open starts serving takeovers that OnFailovers has announced.
func (d *Driver) Open(all []core.Takeover) {
	d.Step(func(c *core.Core, now bucket.Instant) {
		c.Open(all)
		d.failover.unopened -= len(all)
		d.failover.servedAt = now
	})
}

// OnView records the holders of old that are gone or have restarted in v.
func (f *Failover) OnView(now bucket.Instant, old, v *peers.View) {
	for _, was := range old.Holding {
		if is := v.Member(was.ID); is == nil || is.Boot != was.Boot {
			f.addLost(now, was)
		}
	}
}

// addLost records m as lost. A draining holder counts as the cause only if no other is lost.
func (f *Failover) addLost(now bucket.Instant, m *peers.Member) {
	switch {
	case len(f.lost) == 0, f.wasDraining && f.promoted+f.cold == 0:
		f.lost, f.wasDraining, f.since = []ring.Member{m.ID}, m.Draining, m.LostSince(now)
	case !m.Draining && len(f.lost) < peers.MaxNames:
		f.lost, f.since = append(f.lost, m.ID), min(f.since, m.LostSince(now))
	}
	f.lostAt = now
}

// onStep counts the takeovers of one Step. The logged counts omit those without a lost holder, such
// as those of a restart from disk.
func (f *Failover) onStep(moves map[core.Move]int, takeovers []core.Takeover) {
	f.unopened += len(takeovers)
	if len(f.lost) > 0 {
		f.promoted += moves[core.Move{Cause: core.Promoted}]
		f.cold += moves[core.Move{Cause: core.Cold}]
	}
}

// finish ends the failover and returns it, once this node serves all its partitions. Until then
// it returns the zero value.
func (f *Failover) finish(c *core.Core, now bucket.Instant) (p progress) {
	if len(f.lost) == 0 || f.unopened > 0 || c.Gateway && now.Sub(f.lostAt) < promotionWait || c.Wants() > 0 {
		return progress{}
	}
	p, f.progress = f.progress, progress{}
	return p
}

// report logs p, unless nothing was taken over, as after a handoff.
func (p progress) report(log *slog.Logger) {
	count := p.promoted + p.cold
	if count == 0 {
		return
	}
	if p.wasDraining {
		log.Warn("member exited before its handoff was complete", "peer", p.lost[0], "partition_count", count)
	}
	log.Info("failover complete", "peer", p.lost, "partition_count", count, "cold_count", p.cold, "took", p.servedAt.Sub(p.since))
}
