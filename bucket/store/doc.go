// Package store keeps one node's token buckets. A [Store] decides requests, settles reservations,
// leases tokens, and moves partitions between nodes. It reads no clock: callers pass a
// [bucket.Instant]. See [bucket.Bucket] for debt, and [bucket.Plan] for units.
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
package store
