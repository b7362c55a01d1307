package admit

// This file has the bounds of requests that skip a policy's limits. Its test lists all such
// requests, for the security reference.

// These bound the CORS preflights that gateways forward.
const (
	PreflightLimit      = "50/s burst 300"    // per client address
	ProxyPreflightLimit = "1000/s burst 6000" // per untrusted sender that names client addresses
)
