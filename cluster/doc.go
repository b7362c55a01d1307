// Package cluster implements one node of a cluster. The node finds the other nodes, knows which of them holds a key, and sends
// each check to that holder.
//
// If a Node holds the partition of a key, it decides on the key in its own memory. For all other keys it asks the holder. If the
// holder is late, the request's OnLost rule may admit it, and otherwise it waits. A node repeats the denials of a holder until
// they expire, and spends tokens that holders lend to it, so that a hot key costs its holder almost nothing. Nodes with
// RoleGateway hold nothing and ask for all keys, and nodes with RoleAuto do so until the cluster needs them as holders.
// Partitions move with their buckets when nodes join and leave; package core has the rules.
//
// # Where things are
//
// A check goes through check.go, attempt.go and, at the holder, handler.go and holder.go. The rest is in these packages:
//
//	protocol   what nodes ask each other, and the interface of a transport
//	core       which partitions a node holds, and how they move; it does no I/O
//	borrow     leases, and how long they last
//	share      what a node admits while a holder is lost
//	telemetry  events, hot keys and counts for people
//	gossip, known, discover   how nodes find each other
//	internal/commit           group commit of sync changes, to the journal and the heirs
//	internal/members          joining, rejoining, and the detection of exits and broken links
//	ledger     the map of overrides and API keys that all nodes have; internal/ledgersync replicates it
//	snapshot   the files of buckets and the ledger; internal/persist saves the buckets
//
// wiring.go connects the parts, and lists the background tasks. docs/background/architecture.md shows what each part may touch.
//
// # Lock order
//
// A goroutine takes locks in this order, and may skip any:
//
//  1. The locks of long operations. In ledgersync: amending, then writing; or completing. In persist: the save, then the
//     journal's syncing, then its writing.
//  2. Either the core's lock, which is private to internal/driver, or one of internal/holds. No code waits for a peer or the disk
//     while it holds these. The lock of internal/commit follows the core's. The lock of internal/commit follows the core's.
//  3. The locks of a bucket.Store, in the order of its package comment.
//  4. The locks of one leaf: the journal's buffer, the cached denials, a retry queue, or ledgersync's store and then its Map.
package cluster
