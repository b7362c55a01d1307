// Package cluster implements one node of a Noria cluster. It is for building servers: applications
// use package transport/noria, which wires a node to its network. Create a node with [New], run it
// with [Node.Run], and call [Node.Check] once [Node.Ready] is closed.
//
// # How a check is decided
//
// Nodes find each other by gossip. A consistent-hash ring splits the keys into partitions, and
// gives each partition one owner, its holder, which keeps the token buckets in memory. A second
// node, the heir, keeps a replica.
//
//  1. route.go hashes the key to a partition. If this node holds it, the local store decides.
//     A lease of tokens or a cached denial also avoids the network.
//  2. forward.go sends a plain check to a healthy holder, in a [protocol.Request].
//  3. Sync checks, reservations, multi-limit checks, checks for unhealthy holders and retries enter
//     runMultiCheck (checkall.go). retry.go has its state machine, and retry_round.go sends them.
//     If no holder responds, the request's OnLost rule applies (fallback.go).
//  4. decide.go runs at the holder. It charges the bucket, or redirects the sender.
//     A sync request also waits for its replica (replica.go).
//
// When a node joins or leaves, holders hand partitions off with their buckets. When a holder fails,
// a quorum lets the ring's new target for each partition, which need not be the heir, take over
// from the newest replica. Package core has those rules. The new holder first collects the usage
// that other nodes admitted meanwhile (fallback_collect.go). Nodes with [RoleGateway] hold nothing
// and forward everything, and so do those with [RoleAuto] until they are needed as holders.
//
// # Other files
//
//	checkall, checkeach, wait      variants of Check
//	settle, charge, refund         other operations on a key's tokens
//	block, reset                   blocking and resetting a key
//	forwarder, scheduler           peer requests for those operations, and for package schedule
//	holder, lease, denials         the local store, leases, and invalidation of cached denials
//	membership*                    joining, readiness, leaving, and missing members
//	state*, ledger                 saved and replicated state
//	status*, report*, lookup*      monitoring and key searches, off the request path
//	node*, config, wiring          lifecycle and background tasks
//
// # Related packages
//
//	protocol             peer messages, and the interface of a transport
//	gossip               how nodes find each other
//	lease                tokens that a holder lends to another node
//	ledger               overrides and API keys, replicated to all nodes
//	limiter, schedule    Allow, Wait and Reserve for one limit; fair ordering of waiting calls
//	telemetry            events, hot keys and counters
//	clock, retry         the monotonic clock, and a bounded retry queue
//	clustertest, cost    an in-memory cluster for tests; traffic and memory estimates
//	internal/core        which node holds a partition, handoff and failover; no I/O
//	internal/driver      runs the core: its lock, ticks and messages
//	internal/peers       the current members, their ring, connections and health
//	internal/members     joining, rejoining, and detection of exits and broken links
//	internal/share       what a node admits while a holder is lost
//	internal/holds       charges that a check may still roll back, and their refunds
//	internal/commit      group commit of sync changes, to the journal and the heirs
//	internal/ledgersync  replication of the ledger
//	internal/persist     saving of buckets
//	internal/snapshot    the files of buckets and the ledger
//
// DESIGN.md lists the other internal packages.
package cluster
