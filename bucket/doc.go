// Package limit lets you write rate limits, quotas and concurrency limits as text. Start with
// [ParseLimit], which lists all forms:
//
//	l, err := bucket.ParseLimit("100/s burst 200")
//
// Put the [Limit] in a [Request] with a key and a cost, and read the result from the [Decision].
// Applications use these types through their aliases in package bucket.
//
// The rest is part of Noria's engine: the exact integer arithmetic of one [Bucket], without clocks,
// locks or storage. kind.go lists the kinds of limits, and proofs.go shows that none is ever
// exceeded.
package bucket
