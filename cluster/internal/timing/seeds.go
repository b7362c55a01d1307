package timing

import "time"

// Finding a node that starts at a seed address.
const (
	// BootstrapWait is how long a node without other seeds waits to be found, before it starts a new
	// cluster.
	BootstrapWait = 300 * time.Millisecond

	// SeedRetry is how often a node probes each absent seed. It leaves time to join within BootstrapWait.
	SeedRetry = BootstrapWait / 3
)
