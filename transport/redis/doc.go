// Package redis serves clients of Redis, so that a program in any language can use a node with the client library
// that it has.
//
// This package is for building servers. Applications use transport/noria.
//
// A Server speaks RESP2 and RESP3. It supports the command of the module redis-cell, the scripts with which common
// libraries limit requests in Redis, and commands of its own for everything that Noria does:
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
// It is not a database: GET, SET and other scripts are refused with an error that explains this. Many clients admit a request
// after an error. So the scripts and CL.THROTTLE accept any key and any limit, and a limiter of package metrics counts each
// error that leaves a request unjudged.
//
// # Pipelines
//
// The commands of a pipeline that take tokens of one key each are decided on together. Those that other nodes decide on
// are sent at the same time, and only commands with equal keys wait for each other. Any other command waits for those
// before it. The answers are in the order of the commands.
//
// # Encoding
//
// The reader and the writer of the protocol are written by hand. A command in a pipeline takes 0.2 µs of a processor, and
// 0.5 µs with tidwall/redcon, which also allocates memory for each command: see BenchmarkRESP in e2e/compare. The parser
// of go-redis is for clients, and other modules cannot import it.
package redis
