// Package limit defines rate limits, quotas and concurrency limits, and parses their text form:
//
//	l, err := limit.ParseLimit("100/s burst 200")
//
// [ParseLimit] lists all forms. Applications use [Limit], [Request] and [Decision] through their
// aliases in package bucket.
//
// The rest is part of Noria's engine: the exact integer arithmetic of one bucket. It takes the time
// as an argument, has no locks, and stores nothing. kind.go lists the kinds of limits, and
// proofs.go shows that a bucket never exceeds its limit.
package limit
