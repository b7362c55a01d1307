// Package quorum decides which members vote, and whether a quorum hears this node. It has no
// goroutines, clock or I/O. Heartbeats carry a node's full status, so they may be lost, duplicated
// and reordered.
//
// # Rules
//
//  1. Voter sets are numbered. A quorum, more than half of a set, chooses its successor by
//     single-decree Paxos (Lamport, "Paxos Made Simple"). A node with a disk persists each promise
//     and vote before reporting it.
//  2. A successor differs by at most one voter, so quorums overlap (Ongaro, "Consensus: Bridging
//     Theory and Practice", section 4.1). A response counts only if its sender knows no later set.
//  3. A holder is admitted once a quorum hears it. A draining voter is removed when it resigns or
//     disappears, and a silent one once a replacement is admitted. Each change must leave a
//     responsive quorum.
//  4. A voter is protected if it has a disk and the cluster has ever had three voters. After
//     losing the disk it needs readmission, and until then counts only if all voters respond.
//  5. A voter is excluded without consensus if an operator forgets it or, unless protected, on
//     evidence of its exit or a timeout. If it is actually alive, a split brain is possible.
//  6. A set chosen without a real quorum is forced, and supersedes sets with fewer forced changes.
//     Diverged sides thus converge, and omitted holders reapply.
//  7. At most one holder steps down for a failed disk or link. It still votes, and the other
//     healthy voters must be a quorum.
//  8. Until bootstrap, the set is empty, or open: every holder counts unless it reports that it is joining.
//  9. A voter that was out of contact before its exit may have helped silent voters choose later
//     sets. If the two groups exceed half the set, the rest are no quorum, unless no voter is
//     silent. If the first group alone exceeds half, every gateway must also see the same holders.
//  10. A stopping holder with a disk drains only after a second in which no other stops. If all
//     stop by then, the set stays. In a slower stop, the last waits until it is the only voter,
//     because it alone has all partitions.
//  11. A slow node may extend its fence once every voter knows of that. Each then waits for that long
//     after a quorum has last acknowledged the node.
//  12. A leaver that no quorum removes in time saves that it has no vote, and then tells a staying
//     member, which forgets it as an operator would, and passes that on if it leaves in turn.
package quorum
