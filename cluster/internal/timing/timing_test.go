package timing

import (
	"testing"
	"time"
)

// Each duration leaves room for those that must fit into it.
func TestInequalities(t *testing.T) {
	const steadyHeartbeat = Fence / HeartbeatsPerFence
	for _, c := range []struct {
		shorter, longer time.Duration
		otherwise       string
	}{
		{3 * DeferAfter, PeerWait, "checks are late behind batches that wait for a failed heir"},
		{Tick, Heartbeat, "heartbeats are late"},
		{MinFence, Fence, "three lost heartbeats end the fence"},
		{steadyHeartbeat + MessageWait, Fence, "the fence ends before a member counts as silent"},
		{Fence + Fence/32, MinDetection, "with clock drift, a member with a shorter fence replaces a holder that still decides"},
		{MinDetection, (1 + SuspicionMult) * ProbeInterval, "gossip is quicker than the fence assumes"},
		{(1 + SuspicionMult) * ProbeInterval, MaxSilence, "gossip is slower than checks assume"},
		{ProbeTimeout, ProbeInterval / 2, "indirect probes have too little time"},
		// In a grace period, heartbeats keep a member in the view although gossip has dropped it.
		{GatewayHeartbeat + Fence, MaxGracePeriod, "a grace period ends before silence could end it"},
		{MaxGracePeriod, ForgetAfter, "some members forget a member that others still keep"},
		// Settle debounces membership changes. HolderWait is a check's timeout without a holder.
		{MaxSilence + Settle + Fence, HolderWait, "checks are rejected during the failover of a host"},
		// SyncLatency is the latency target of checks that wait for replication, and MaxBurst how
		// long they may queue. MoveWait is the wait for a slow holder before on_lost applies.
		{SyncLatency, MoveWait, "on_lost admits the checks of a burst"},
		{MaxBurst, HolderWait * 3 / 4, "queued checks time out before new ones are shed"},
		// MessageWait is when a peer counts as silent, and CertainAfter when an outage is
		// confirmed.
		{MessageWait, CertainAfter, "one late response is a certain outage"},
		{CertainAfter, HolderWait, "checks never fail fast in an outage"},
		// HeirWait is the wait for a crashed holder's successor before on_lost applies.
		{ExitProbeWait + Settle + Tick, HeirWait, "on_lost admits checks during the failover of a process"},
		// LinkDelay runs from a failed request to the first probe for a broken link.
		{HeirWait, LinkDelay, "each failover starts link probes"},
		{LinkDelay, MaxLinkDelay, "a slow member is probed sooner than a fast one"},
		{MaxLinkDelay + Fence, HolderWait, "checks are rejected before a slow member's broken link gets a relay"},
		{max(PeerWait, HeirWait), MoveWait, "checks wait longer for a lost holder than for a slow one"},
		// Nodes report what their shares admitted every ChargeTick. UnreconciledFor is how long a holder
		// expects those reports after a stall.
		{ChargeTick + PeerWait, UnreconciledFor, "a holder decides after a pause without the charges of shares"},
		{Lease + Lease/8, Fence - steadyHeartbeat - Tick, "a holder cannot lend between two heartbeats"},
		{max(Lease, MaxDenialTTL), time.Second, "a response has not been true within the last second"},
		// A node caches a denial for up to MaxDenialTTL; holders assume up to MaxDenial.
		{MaxDenialTTL, MaxDenial, "a cached denial survives a reset"},
		// An unfinished check keeps its tokens for MaxAttempt. A refund may take RefundFor.
		{MaxAttempt + MaxSilence + Fence, RefundFor, "a refund does not survive a failover"},
		// A charge with an unknown outcome is retried for RetakeFor, then fails as undecided.
		{HolderWait, RetakeFor, "a check is undecided before its deadline"},
		{RetakeFor + Fence, RefundFor, "a check is retried although its first charge cannot be refunded"},
		// A review resends a confirmed refund once, in case a failover has lost it.
		{ReviewAfter, RefundFor, "a refund is reviewed after its hold has expired"},
	} {
		if c.shorter > c.longer {
			t.Errorf("%v exceeds %v: %s", c.shorter, c.longer, c.otherwise)
		}
	}
}
