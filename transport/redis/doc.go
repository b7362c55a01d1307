// Package redis serves the Redis protocol (RESP2 and RESP3), so that existing clients in any
// language can use a node.
//
// It supports redis-cell, the scripts of common rate limiting libraries, and native commands:
//
//	CL.THROTTLE key max_burst count period [quantity]
//	NORIA.CHECK key limit [COST n] [ID id] [DURABILITY rule] [ONLOST rule] [COLDSTART rule]
//	NORIA.CHECKALL number key limit cost [key limit cost ...] [ID id] [DURABILITY rule] [ONLOST rule] [COLDSTART rule]
//	NORIA.RESERVE key limit cost id [TTL ms]
//	NORIA.SETTLE key id cost
//	NORIA.CANCEL key id
//	NORIA.ACQUIRE key limit id [TTL ms]
//	NORIA.RELEASE key id
//	NORIA.PEEK key limit
//	NORIA.RESET key
//
// ONLOST is the fallback rule while the node that owns the key is unreachable. COLDSTART is how
// full a bucket starts if a failover lost it.
//
// It is not a database, and rejects GET, SET and other scripts. Many clients fail open on errors,
// so the scripts and CL.THROTTLE accept any key and limit, and package metrics counts each error
// that leaves a request unchecked.
//
// # Pipelines
//
// Single-key commands in a pipeline are batched and forwarded concurrently, in order per key. Any
// other command is a barrier. Replies are in command order.
//
// # Encoding
//
// The codec is handwritten, so that a pipelined command allocates nothing, unlike with tidwall/redcon.
// The go-redis parser is client-only and internal.
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
package redis
