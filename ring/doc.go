// Package ring assigns each partition of the key space to a member.
//
// This package is part of Noria's engine. Applications do not need it.
//
// A [Table] is immutable: the same set of members and the same [Params] give the same table on every node, whatever the
// order in which the members came and went. A [Builder] builds tables with github.com/buraksezer/consistent, which
// implements consistent hashing with bounded loads (Mirrokni et al., arXiv:1608.01350). Each member owns many points
// (virtual nodes) on a circle, and a partition belongs to the member of the next point. A member that already has
// [Params.Load] times the mean is skipped. So a join or a leave moves little more than it must, and no member gets much
// more than its share.
//
// The ring only names targets. The target of a partition is the member that should hold it, according to one node's
// view of the membership. The holder is the member that has the partition's buckets and alone decides on them; the ring
// does not know it.
//
// Lookups in a Table take no lock and may run in any number of goroutines. One goroutine owns the Builder and publishes
// new tables to the others, for instance with an atomic.Pointer.
package ring
