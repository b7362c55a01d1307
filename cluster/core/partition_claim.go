package core

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A claimProgress is what this node's claims have found out about one partition, in the current view.
type claimProgress struct {
	round         uint64         // of the last claim; handoffs for any other are rejected
	promisedBy    *member        // expected sender of a handoff or a fetched copy
	promisedUntil bucket.Instant // when to claim again

	origin      origin               // the copies that the last round found
	mergedTerms map[ring.Member]Term // of merged copies, by sender

	// These describe fetched buckets, which outlast the view.
	partialFrom *member // the source of an incomplete replica
	isInexact   bool    // a replica looked full but may lack changes
}

// restart voids the claims of an earlier view.
func (c *claimProgress) restart() {
	*c = claimProgress{partialFrom: c.partialFrom, isInexact: c.isInexact}
}

// fulfill ends the search for a holder. Other copies for the same round are still accepted, and merged.
func (c *claimProgress) fulfill() { *c = claimProgress{round: c.round, partialFrom: c.partialFrom} }

func (c *claimProgress) begin(round uint64) { c.round, c.origin = round, origin{} }

// void makes this node reject handoffs until it claims again.
func (c *claimProgress) void() { c.round = 0 }

// promiseRetries times Config.Retry is the timeout for a promised handoff.
const promiseRetries = 10

// expect suspends claims while m sends its copy. retry is Config.Retry.
func (c *claimProgress) expect(now bucket.Instant, m *member, retry time.Duration) {
	c.promisedBy, c.promisedUntil = m, now+bucket.Instant(promiseRetries*retry)
}

// isPromised reports whether a copy is still expected.
func (c *claimProgress) isPromised(now bucket.Instant, retry time.Duration) bool {
	m := c.promisedBy
	return m != nil && now < max(c.promisedUntil, m.handedAt+bucket.Instant(promiseRetries*retry))+m.backoff.extraWait()
}

// onFetch records what the replica r, which is about to be fetched, may lack.
func (c *claimProgress) onFetch(r replica, announced version) {
	c.isInexact = c.isInexact || r.fullSeq == unknownSeq
	c.partialFrom = nil
	if !r.isFull(announced) {
		c.partialFrom = r.at
	}
}

// onArrived lets this node claim again, after a copy that transferred no ownership.
func (c *claimProgress) onArrived() { c.promisedBy, c.partialFrom = nil, nil }

func (c *claimProgress) onMerged(from ring.Member, term Term) {
	if c.mergedTerms == nil {
		c.mergedTerms = map[ring.Member]Term{}
	}
	c.mergedTerms[from] = term
}

func (c *claimProgress) dropMember(m *member) { clearIf(&c.promisedBy, m) }
