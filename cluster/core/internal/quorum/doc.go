// Package quorum decides which members of a cluster vote, and whether a quorum of them hears this node. Like package core it has
// no goroutines, clock or I/O. Nodes exchange their whole status in heartbeats, so messages may be lost, repeated and reordered.
//
// # Rules
//
//  1. Voter sets are numbered. A quorum, more than half of a set, chooses its one successor by single-decree Paxos (Lamport,
//     "Paxos Made Simple"). A node with a disk saves each promise and vote before it reports it.
//  2. A successor differs by at most one voter, so their quorums overlap (Ongaro, "Consensus: Bridging Theory and Practice",
//     section 4.1). A response counts only if its sender knows no later set.
//  3. A holder is admitted once a quorum hears it. A leaver is removed when it resigns or disappears, and a silent voter once a
//     replacement is admitted. None of these changes is made if the responsive voters would be no quorum afterward.
//  4. A voter is protected if it has a disk and the cluster has ever had three voters. If it loses that disk, it needs admission
//     again. Until then its responses count only if all voters respond.
//  5. A voter is excused, and stops counting without an agreement, if an operator forgets it. An unprotected one is also excused
//     by evidence of its exit, or after a timeout. If it is in fact alive, both sides may decide.
//  6. A set that was chosen without a real quorum is forced, and supersedes all sets with fewer forced changes. So diverged sides
//     end up with one set, and the holders that it lacks apply again.
//  7. A set names at most one holder that has stepped down because of its disk or a broken link. That holder still votes. The
//     other healthy voters must be a quorum.
//  8. A set without voters is open: each holder counts unless it says that it is joining. A cluster has such a set until it is
//     founded.
//  9. A voter that was out of contact before its exit may have helped the silent voters to choose later sets. If such voters and
//     the silent ones are more than half of the set, the others are no quorum, unless no voter is silent.
//  10. A leaver with a disk drains only after a second without a further leaver. If all holders leave before that, the set stays. If
//     they leave more slowly, the last one waits until it is the only voter, because it alone has all partitions.
package quorum
