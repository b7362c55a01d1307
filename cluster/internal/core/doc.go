// Package core decides which node holds, or owns, each partition. Only the holder serves ("decides
// on") a partition's keys. It replicates them to a backup node, its heir.
//
// A [Core] is a deterministic state machine without goroutines, clock or network. Package cluster
// and the simulator drive it alike:
//
//	c.View(now, view)                  // on a membership change (view.go)
//	c.Tick(now)                        // periodically (tick.go)
//	reply := c.Receive(now, from, msg) // on a message (dispatch.go)
//	for _, out := range c.Outbox() {
//		// Send out.Msg to out.To, then call c.Done(now, out, reply), with nil on failure.
//	}
//
// The ring names each partition's target, the node that should hold it. The target becomes the
// holder by a handoff or a failover. partition.go has the states: absent, holding, sending and
// stale. A state change resets whole groups of fields, which the files partition_*.go define.
//
// A view is the membership as one node sees it. A node's own buckets are frozen while it does not
// serve them, and stale if it may also have lost ownership. A sync change is one that must be
// replicated before its request gets a response.
//
// # Handoff
//
//  1. A node joins or drains, which changes the ring. The new target sends all members a [Claim],
//     and the holder responds with [WillHandOff] (claim.go).
//  2. The holder freezes the partition and sends its buckets in a [Handoff], in one or more
//     parcels (handoff.go).
//  3. After the last parcel, the target starts serving at the next term (receive.go).
//  4. On acknowledgment, the sender keeps its copy as a replica (onHandoffReply). Once the new
//     holder's heir has a full replica (replicate.go), a [Release] drops that copy (release.go).
//
// # Failover
//
//  1. A holder may serve only while a quorum responds to its heartbeats, so an isolated one fences
//     itself. When gossip drops it, the others wait out its deadline (fence.go).
//  2. The new ring names another target, not necessarily the heir, which sends a Claim. Every
//     member responds with [NotHeld] and its replica's version, so the partition is an orphan
//     (concludeRound in failover.go).
//  3. Unless it has the newest replica, the target sends a [Fetch] for it and claims again (fetch.go).
//  4. It starts serving at a higher term (startOrphan). Without a current replica (report.go),
//     that is a cold start: usage is lost, and buckets restart full or empty, as configured.
//
// # Rules
//
//  1. A target serves only after it becomes the holder.
//  2. Terms order a partition's holders. A holder that learns of a higher term stops serving.
//  3. A target claims from all members. A holder hands off only if its own view names the same
//     target, and stops serving first.
//  4. A sender retries a handoff until the receiver responds. It resumes serving only if the
//     receiver rejects the latest attempt and never had its term.
//  5. A partition is an orphan if all members share one view and none has it. The target starts it
//     from the last term's replicas.
//  6. A holder announces each full replica's version to all members. Failover uses only replicas
//     at least that new.
//  7. Without such a replica the partition is lost. It is also lost if nobody knows its holder but
//     gossip says that every partition has had one. While a holder is only silent, requests with
//     sync or on_lost: deny wait for its copies, for up to a minute (unknown.go).
//  8. A draining node stays until another member has its replicas.
//  9. A node stops serving one fence after a quorum last heard it: [Config].Fence, or an extension
//     that all voters have acknowledged. Unless rule 14 applies, its buckets become stale: a claimer
//     merges them but gains no ownership. Holders need not vote; package internal/quorum decides
//     who does.
//  10. Nobody starts an orphan until missing members are fenced, or excluded by evidence of their exit.
//     That must hold before the claim that finds the orphan is sent.
//  11. All copies merge by the laws of package internal/copies (merge.go), so messages may be delayed,
//     duplicated and reordered. No timeout drops a copy: one that its holder may lack is set aside
//     and offered to it (branch.go).
//  12. A gateway has no partitions, replicas or vote. It learns the missing members from the
//     holders, because degraded responses divide a limit among all nodes. They also tell it
//     whether they have a quorum ([Standing]).
//  13. A gateway becomes a holder when its view says so; its earlier exchanges are not votes. A
//     holder cannot become a gateway without restarting, and counts as missing in a view that shows
//     it as one.
//  14. A fenced node is first only suspended, neither serving nor sending buckets. It resumes if a
//     quorum responds that has kept it in every view, since a failover needs a quorum that dropped
//     it. Otherwise its buckets become stale.
//  15. A journaling node records every copy and change. In a cluster restart, its copies count as
//     replicas. A handoff is journaled, as the receiver's replica, before it is sent.
//  16. A lost partition's spend is unknown until the lost copy returns. Without a journal, it is
//     written off once no holder is silent. Lost and new partitions start a new branch of history.
//     So do those restored from a single disk, and those on a side whose quorum depends on excluded
//     holders. Quota spend is summed across branches. Without journals, a branch ends once no merge
//     needs it (forks.go).
//  17. A node confirms a sync change, even one carried by a handoff, only once a quorum knows that
//     former heirs lack it: by rule 6, or by announcing a minimum replica version for failover
//     (watermark.go). A former heir confirms none while the next one's full replica is in flight.
//  18. Ownership needs a quorum, but data does not. A draining node that cannot hand off stops
//     serving, and sends its copies, watermarks and resignation to any staying member (evacuate.go).
//  19. A node that has stalled cannot vouch for its copies if a quorum of the voters exits before it
//     hears from them again. Unless a newer copy survives, those partitions are lost (blindspot.go).
//  20. A holder in the newer half, by start time, confirms no sync change and releases no replica
//     while only that half has a full copy of its term (newer.go).
//
// # Simulator
//
// TestSim runs one cluster per seed through crashes, network partitions and handoffs. To trace one:
//
//	TEST_TIER=slow go test ./cluster/internal/core -run 'TestSim$' -v -seed 42 -partition 3
//
// TestSimSlow adds slow nodes and drain deadlines, and permits no loss of sync spend to a timeout.
//
// Seeds also vary the message sizes. After every step, the simulator
// checks that each partition has only the groups that its state permits. To show that a refactoring
// changes no message or journal record, compare the output of this command before and after it:
//
//	TEST_TIER=slow go test ./cluster/internal/core -run 'TestSim$' -v -seeds 600 -digests | grep ^digest | sort
package core
