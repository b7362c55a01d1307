package chaos

import "time"

// The time bounds that Judge enforces. TestManualStatesBounds generates their table in docs/background/promises.md.
const (
	crashFailover    = 500 * time.Millisecond // after a process crash without --state
	failoverWait     = 2 * time.Second        // with --state: a node without a quorum decides for 1.25 s, and its leases last another 0.5 s
	hostFailover     = 3 * time.Second        // if only gossip can show that a node is gone; for several nodes, Plan.Detection applies
	healWait         = 5 * time.Second        // from the end of a network partition until each key has one holder
	mergeWait        = 10 * time.Second       // the same after a permitted split brain
	stepDownWait     = 10 * time.Second       // how long one broken link, blocked peer port or full disk may cause rejections
	asyncReplication = 20 * time.Millisecond  // the changes that a crash may lose with durability async
)
