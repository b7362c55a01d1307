package store

import (
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
)

// This file reports the previous period's spend from closing records, which keep a budget's debt as
// of the end of a period: see closing.go.

// A Closing is a key's totals for the previous period of a calendar budget, in the units of package money.
type Closing struct {
	Partition  int
	Key        string
	Limit      bucket.Limit // under which the key was last used in that period; Burst includes overrides and grants
	start, End time.Time    // of the period, in UTC
	Spent      int64
	Reserved   int64 // by calls of that period that are still running, besides Spent
	Unknown    bool  // a failover may have lost spend: see SetUnknown
}

func (c *closer) scanShard(now bucket.Instant, i int, prefix string, searched []byte) map[string]Closing {
	t, found := &c.s.table, map[string]Closing{}
	t.shards[i].mu.Lock()
	defer t.shards[i].mu.Unlock()
	c.closeShard(now, i)
	for part := i << t.width; part < min((i+1)<<t.width, t.parts); part++ {
		if !t.isFrozen(part) {
			searched[part/8] |= 1 << (part % 8)
		}
	}
	t.shards[i].each(func(r *record) {
		part := t.partitionOf(i, r)
		if !c.isPrevious(now, r) || t.isFrozen(part) || !strings.HasPrefix(ownerOf(r.key()), prefix) {
			return
		}
		one := c.describe(now, part, r)
		if other, ok := found[one.Key]; !ok || one.start.Before(other.start) {
			found[one.Key] = one
		}
	})
	return found
}

// describe requires the shard lock.
func (c *closer) describe(now bucket.Instant, part int, r *record) Closing {
	rs, plan := &c.s.reservations, c.s.plans.at(r.plan())
	one := Closing{
		Partition: part, Key: strings.Clone(ownerOf(r.key())), Limit: plan.Limit(),
		start: plan.PreviousWindowStart(now), End: closingEnd(r.key()), Unknown: c.s.lossOf(part).Term > 0,
	}
	if copies := rs.ofKey(now, part, r.key()); copies != nil {
		// The record has copies of that period's unsettled reservations. least is the maximum
		// refund.
		for copied, least := range copies.returnable.all {
			if res := rs.find(now, part, one.Key, copied.id); res != nil && res.state == active { // a replica may have copied it too early
				one.Reserved = min(one.Reserved+min(copied.cost, least), r.bucket.Debt())
			}
		}
	}
	one.Spent = r.bucket.Debt() - one.Reserved
	return one
}
