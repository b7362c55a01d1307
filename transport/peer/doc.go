// Package peer implements protocol.Transport over gRPC: it carries each protocol.Request to another
// node.
//
// This package is for building servers. Applications use transport/noria.
//
// Each protocol.Lane, or traffic class, lazily opens its own stream and connection to a peer.
// Requests wait in a bounded queue until fewer than two messages are in flight, then go out as one
// batch. There is no batching timer, so an idle stream sends immediately. Under load, larger
// batches amortize the fixed cost of a message, which is mostly thread wakeups.
//
// Each direction has its own stream. Sharing one would halve the messages and save about 10% of a
// check's CPU time, but responses would queue behind blocked requests, and nodes would have to
// agree on which stream to keep.
//
// Every request completes in bounded time, set by three of its fields:
//   - Wait is the base timeout, extended by three measured round trips and while the peer sends anything.
//   - MaxWait caps those extensions.
//   - Timeout, if longer, lets a sent request be reported as late and still get its response.
//
// A dead, stalled or overloaded peer delays requests only once. They then fail fast, unsent, until
// it sends something again.
//
// In lanes that wait for heirs and disks, late responses are normal, so requests stay queued for
// their Timeout unless all lanes are silent. A request that waits long for an heir does not block
// its lane: see protocol.DeferringHandler.
//
// A stream that hangs while others work is replaced. A broken link can be relayed through a third
// node; see Transport.Route.
//
// Local process stalls do not count toward timeouts, because responses may have arrived meanwhile.
// This adds at most 250ms per request.
//
// A process that stalls repeatedly counts as starved of CPU. It pads small messages to 1,000 bytes,
// which gRPC sends without yielding, and allows more time for opening streams.
package peer
