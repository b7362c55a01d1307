package core

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A claimProgress is what this node's claims, its requests for the partitions that it should hold,
// have found out about one partition, in the current view. It ends when this node becomes the
// holder.
type claimProgress struct { //nolint:recvcheck // readers get a copy from sparse.get
	promisedBy    *member        // expected sender of a handoff or a fetched copy
	promisedUntil bucket.Instant // when to claim again

	mergedTerms map[ring.Member]Term // of merged copies, by sender
}

// beginClaim makes this node accept only the handoffs for round.
func (q *partition) beginClaim(round uint64) { q.claimRound = round }

// voidClaim makes this node reject handoffs until it claims again.
func (q *partition) voidClaim() { q.claimRound = 0 }

// promiseRetries times Config.Retry is the timeout for a promised handoff.
const promiseRetries = 10

// expect suspends claims while m sends its copy. retry is Config.Retry.
func (c *claimProgress) expect(now bucket.Instant, m *member, retry time.Duration) {
	c.promisedBy, c.promisedUntil = m, now+bucket.Instant(promiseRetries*retry)
}

// isPromised reports whether a copy is still expected.
func (c claimProgress) isPromised(now bucket.Instant, retry time.Duration) bool {
	m := c.promisedBy
	return m != nil && now < max(c.promisedUntil, m.handedAt+bucket.Instant(promiseRetries*retry))+m.backoff.extraWait()
}

// onArrived lets this node claim again, after a copy that transferred no ownership.
func (c *claimProgress) onArrived() { c.promisedBy = nil }

func (c *claimProgress) onMerged(from ring.Member, term Term) {
	if c.mergedTerms == nil {
		c.mergedTerms = map[ring.Member]Term{}
	}
	c.mergedTerms[from] = term
}

func (c *claimProgress) dropMember(m *member) { clearIf(&c.promisedBy, m) }
