// Package bucket lets you define a rate limit, request tokens and read the decision.
//
// Parse a [Limit] with [ParseLimit], which lists all forms, put it in a [Request] with a key and a
// cost, and check the [Decision] that a node or client returns:
//
//	r := bucket.Request{Key: "user:42", Limit: bucket.MustParseLimit("100/s burst 200"), Cost: 1}
//
// Applications need these types only to go beyond the rules of package transport/noria.
//
// The rest is part of Noria's engine, and may change in any release: the exact integer arithmetic
// of one [Bucket], without clocks, locks or storage. kind.go lists the kinds of limits, and
// proofs.go shows that none is ever exceeded.
package bucket
