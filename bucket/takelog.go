package bucket

import (
	"hash/maphash"

	"github.com/noriahq/noria/bucket/limit"
)

// A refund returns at most the bucket's lowest debt since the charge: see credits.go. A receipt
// bounds that debt as if nothing else was taken meanwhile, which is too low if a check waits while
// others use the key. So a shard with refundable charges logs its latest takes, and a refund replays
// those of its key. A take that is missing from the log only makes the refund smaller.

// maxLoggedTakes bounds a shard's log, at 40 bytes per entry.
const maxLoggedTakes = 512

// A takeLog is a ring buffer of a shard's takes under steady rates. It is guarded by the shard's mu.
type takeLog struct {
	entries []loggedTake
	added   uint64 // total ever added
}

// A loggedTake with a zero receipt only corrects the credits.
type loggedTake struct {
	key     uint64 // see refunds.logKey
	receipt limit.Receipt
	exempt  int64 // units of the key's credits that did not lower the debt of earlier charges
}

// A logPosition is a charge's place in a takeLog.
type logPosition struct {
	next     uint64 // the first entry after the charge
	isLogged bool   // the entry before next is the charge's own take
}

func (l *takeLog) end() logPosition { return logPosition{next: l.added} }

func (l *takeLog) has(n uint64) bool { return l.added-n <= maxLoggedTakes }

func (l *takeLog) at(n uint64) *loggedTake { return &l.entries[n%maxLoggedTakes] }

func (l *takeLog) add(t loggedTake) {
	if len(l.entries) < maxLoggedTakes {
		l.entries = append(l.entries, t)
	} else {
		*l.at(l.added) = t
	}
	l.added++
}

// recordRefund removes c's take from the log, as if it had never happened.
func (l *takeLog) recordRefund(key uint64, c *charge) {
	if own := c.position.next - 1; c.position.isLogged && l.has(own) {
		*l.at(own) = loggedTake{key: key, exempt: c.refundedUnits}
	}
	if rounding := c.plan.Units(int64(c.plan.TokensUp(c.refundedUnits))) - c.refundedUnits; rounding > 0 {
		l.add(loggedTake{key: key, exempt: rounding})
	}
}

// slack is Bucket.Slack for c, with the key's later takes. credited is all credits since c, in units.
func (l *takeLog) slack(now Instant, key uint64, b *limit.Bucket, c *charge, credited int64) int64 {
	if !l.has(c.position.next) || credited >= limit.MaxDebt {
		return 0
	}
	receipt, least := c.receipt, int64(limit.MaxDebt)
	for n := c.position.next; n < l.added && least > 0; n++ {
		if t := l.at(n); t.key == key {
			least = min(least, receipt.SlackBefore(c.plan, t.receipt))
			receipt = receipt.Without(-t.receipt.Units())
			credited -= t.exempt
		}
	}
	return max(min(least, b.Slack(now, c.plan, receipt, 0))-max(credited, 0), 0)
}

// logsTakes reports whether takes under p are logged. Under a queue, the turns of waiting requests
// bound a refund too, and the log does not have them.
func logsTakes(p *limit.Plan) bool { return p.Refills() && p.Limit().Queue == 0 }

// logKey identifies a key and its limit in the shard's log. The hash is seeded, so callers cannot cause
// collisions.
func (rf *refunds) logKey(part int, key string, p *limit.Plan) uint64 {
	return maphash.String(rf.table.seed, key) + maphash.Comparable(rf.table.seed, p) + uint64(part)
}

// logTake records a take from the key's own bucket, and reports whether it had to. It requires the
// shard lock.
func (rf *refunds) logTake(part int, key string, p *limit.Plan, receipt limit.Receipt) bool {
	all := rf.byShard[rf.table.shardIndex(part)]
	if all == nil || receipt.WasFull() || !logsTakes(p) { // earlier charges get no refund after the bucket was full
		return false
	}
	all.takes.add(loggedTake{key: rf.logKey(part, key, p), receipt: receipt})
	return true
}

// replayedSlack returns a lower bound on r's debt since c, from the shard's log. It requires the shard lock.
func (rf *refunds) replayedSlack(now Instant, i int, r *record, c *charge) int64 {
	if !logsTakes(c.plan) {
		return 0
	}
	credited := int64(0)
	if k := rf.chargesOf(c); k != nil {
		credited = k.creditsOf(c).since(c.credits, c.plan)
	}
	return rf.byShard[i].takes.slack(now, rf.logKey(c.part, c.key.key, c.plan), &r.bucket, c, credited)
}
