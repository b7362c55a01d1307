// Package bucket stores the token buckets of many keys, and decides whether a request may take tokens from one.
//
// A Store answers requests, settles reservations, lends tokens to other nodes, and moves partitions between nodes. It reads no clock: callers pass
// the time as an Instant.
//
// Package limit has the limits, their text form, and the arithmetic of one bucket, with a proof that it never admits
// more than its limit. This package has aliases for the names that callers need, such as Limit, Request and Decision.
//
// # Parts
//
// A Store validates a call, locks its shards, and coordinates its parts. It adds, evicts, parks and merges records itself. No part
// can reach the Store, except for the closer, which adds the records that keep a budget's last period: see closing.go.
//
//	part           owns                                        may use
//	table          the hash table: shards, locks and records   nothing
//	plans          a number and the arithmetic for each limit  nothing
//	idMemory       the decisions on requests with an ID        nothing
//	coldMarks      the partitions whose buckets were lost      nothing
//	leases         the lent tokens of one key                  the key's bucket
//	returnList     the unsettled reservations of one key       plans
//	capacity       the counts of keys, and their bounds        plans
//	crowds         the buckets that excess keys share          plans
//	changeTracker  the records that replicas have not seen     table
//	stepTable      the takes in each sliding window            table, plans
//	banCounts      the counts of bans, and their bounds        capacity
//	extraTable     each key's leases, waiver and penalty       table, plans, returnList, stepTable, banCounts
//	reservations   reservations, slots and each returnList     table, plans, changeTracker, extraTable
//	refunds        refundable charges, and the holds on them   table, plans, changeTracker, extraTable
//
// # Lock order
//
// A shard's lock guards its records, and the state of that shard in changeTracker, extraTable, reservations and refunds. So a
// decision changes all of them atomically. Locks are taken in this order:
//
//  1. turn.mu, which serializes Store.Changes and Store.Track.
//  2. Shards, in ascending order. Only an all-or-nothing check locks more than one.
//  3. crowds.mu.
//  4. One of idMemory.mu, coldMarks.mu, banCounts.mu, Top.mu and plans.idleMu.
//
// The lock plans.mu is taken under no other, and only plans.idleMu is taken under it. The callbacks of StoreConfig run under no lock.
package bucket
