// Package copies describes, compares and merges copies of a partition.
//
// A partition has one holder, but many copies: the heir's replica, a former holder's buckets, a
// state file, or a transfer in flight. Wherever a copy is, a [Description] says what it contains.
// [Floor.Compare] relates two copies, and [Stored.Merge] is the only code that combines them.
//
// # Why copies are compared
//
// Merging keeps the larger debt of each bucket, and sums the quota spend of diverged histories, or
// branches (see store.Store.Restore). That never loses a charge, and it keeps the refunds of
// settlements. But it undoes the other refunds and the resets that only one copy has. So a copy
// that the other includes is skipped or replaced, and only diverged copies are merged bucket by
// bucket.
//
// # Laws
//
//  1. Terms count a partition's holders, and an era is a range of terms. A holder inherits all that
//     was replicated at the lower terms of its era. Any other start begins a new era.
//  2. A copy of another era is included only if it is recorded as an ancestor.
//  3. Changes that a holder never replicated are in no successor. They count until its process ends.
//  4. An unknown version is never the newest: it includes no copy of its term, and reaches no floor.
//     Nor is it the oldest: only the holder's final state includes it.
//  5. A failover without a complete copy is a cold start, and records a [Loss]. The loss ends when a
//     copy that has the lost version is merged. If that copy is cold too, its earlier loss remains.
//  6. A copy that predates a loss drops its rates and sliding windows. They lack later admissions, and
//     would exempt their keys from the cold start. Its quotas, fixed windows and penalties stay.
//  7. A fenced holder's copy drops its sync keys, and the sliding windows that its successor has. The
//     successor has all that was confirmed, and may have retried the rest. Request IDs and window
//     admissions merge as a union, so a retry would be free or count twice. Against a branch, it drops
//     only its sync keys, and only if the branch began with all that was confirmed.
//  8. The result depends neither on the order of two copies nor on duplicates, nor on where they were.
//
// The types take the term as a parameter because package core, which defines Term, imports this one.
package copies
