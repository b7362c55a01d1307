// Package bucket has the limits, requests and decisions of a check, and stores token buckets.
//
// Applications that go beyond the rules of package transport/noria need a few of its names. Parse a
// [Limit] with [ParseLimit], put it in a [Request] with a key and a cost, and read the [Decision].
// These are aliases: package bucket/limit documents their fields and the syntax of limits.
//
// The rest is part of Noria's engine. A [Store] keeps one node's buckets: it decides requests,
// settles reservations, lends tokens to other nodes, and moves partitions between nodes. It reads
// no clock; callers pass the time as an [Instant].
package bucket
