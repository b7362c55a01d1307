// Package peer implements protocol.Transport over gRPC: it carries requests between the nodes of a
// cluster.
//
// This package is for building servers. Applications use transport/noria.
//
// A node opens a stream to a peer for each protocol.Lane, at its first request. Each has its own
// connection. Requests wait in a bounded queue until fewer than two messages are unanswered. Then
// the stream's writer puts all queued requests into one message. No request waits for a timer, so a
// request on an idle stream is sent immediately. Under load the messages carry more requests, which
// makes a request cheap: most of the cost of a message does not depend on its size. Between
// processes most of that cost is the waking of threads.
//
// Two nodes that call each other use a stream for each direction, and so four messages where one
// shared stream would need two. A shared stream would save about a tenth of a check's CPU time. But
// responses would then wait behind requests that wait at their holder, and the two nodes would have
// to agree on the stream to keep.
//
// Every request ends in time, whatever the peer does: when its Wait has passed, or its Most if that
// is longer and the peer still sends something. Up to its Most, a request also gets three of the
// peer's measured round trips on top of its Wait. A request that was sent and has a longer Patience
// is only reported as late at that time, and still gets its response. A peer that is gone, frozen
// or overloaded delays requests only once. After that, they end immediately, unsent, until the peer
// sends something again.
//
// In the lanes that wait for heirs and disks, late responses are normal. Their requests stay queued
// for their Patience, unless the peer is silent in all lanes. A stream that stops responding while
// the peer's other streams work is replaced.
//
// While the direct link to a peer is broken, its streams can pass through a third node: see
// Transport.Route.
//
// Time in which this process was stalled does not count, because responses may have arrived
// meanwhile. For one request this adds at most 250ms of real time.
package peer
