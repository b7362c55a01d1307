// Package bucket lets you define a rate limit, request tokens and read the decision.
//
// Parse a [Limit] with [ParseLimit], put it in a [Request] with a key and a cost, and check the
// [Decision] that a node or client returns:
//
//	r := bucket.Request{Key: "user:42", Limit: bucket.MustParseLimit("100/s burst 200"), Cost: 1}
//
// Applications need these types only to go beyond the rules of package transport/noria. They are
// aliases: package bucket documents their fields and the limit syntax.
//
// The rest is part of Noria's engine. A [Store] keeps one node's token buckets: it decides
// requests, settles reservations, leases tokens, and moves partitions between nodes. It reads no
// clock: callers pass an [Instant]. See [Bucket] for debt, and [Plan] for units.
package store
