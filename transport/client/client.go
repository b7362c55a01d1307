// Package client checks limits at the nodes of a cluster over the public gRPC API. It has the methods of a
// cluster.Node, for programs that do not embed one. All goroutines share one stream to one node. Checks that are made
// while a message is on its way are sent together in the next one. If a node does not answer, the client switches to
// another one.
//
// This package is for applications.
//
// # Leases
//
// A client borrows tokens of keys with many checks, and decides on those checks in its own memory. Nodes do the same
// for keys that they do not hold. Such a check takes about as long as one that a node decides by a lease:
// BenchmarkLease measures both. Its Decision has the Source bucket.FromLease. Only fast rates are lent: all borrowers
// of a key together get bucket.Limit.MaxLent tokens at most.
//
// Leases never admit more than the limit, whatever happens to the client, its node or the holder. The tokens have left
// the bucket when the client gets them. The client may spend them for half a second.
// It measures that time on its own monotonic clock, from the moment it asked for the tokens. The holder waits one
// eighth longer before it expires the lease. So a client that was frozen finds that its lease is over. If a client ends
// without Close, the holder counts all its borrowed tokens as spent. All such losses of a key together stay below its
// refill of a second. On most systems, a machine's monotonic clock stands still only while the whole machine sleeps.
// A lease then lasts longer, as in a node.
//
// The client borrows under its own identity, and speaks the protocol of package borrow with the holder. Its node only
// passes the messages on. That needs no memory in the node, and no rules for a lease within a lease. The leases also
// outlive the node, because each renewal may go through another one.
//
// Requests with an ID, a reservation or bucket.Sync, and limits with a queue, a window, a ban or a small burst, are decided
// by their holders. If a node's version does not lend to clients, the client sends it every check.
package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/transport/bearer"
	"github.com/noriahq/noria/transport/internal/turns"
	pb "github.com/noriahq/noria/transport/noriapb"
	"github.com/noriahq/noria/transport/socket"
)

// Errors of a Client. Errors of nodes have a gRPC status.
var (
	ErrConfig = errors.New("client configuration") // the Config is not valid
	ErrClosed = errors.New("client is closed")     // Close was called
	ErrLost   = errors.New("connection lost")      // the connection ended before the answer came, so tokens may have been taken
)

// Config configures a Client. Targets is required.
type Config struct {
	// Targets are the gRPC addresses, host:port, of one or more nodes. A client picks one at random and uses it until
	// it cannot be reached, and then the next.
	Targets []string

	// MaxInFlight is the maximum number of concurrent calls. Further calls wait until others are answered. Default:
	// 10,000, so that calls that wait for one silent holder leave room for the others.
	MaxInFlight int

	// Timeout is the longest time that a call waits for an answer, even if its ctx allows more. The node gets that deadline
	// too. Default: no limit. With Degrade the default is 1s, but a check waits for up to 10s while its node is alive, so that
	// a failed holder can be replaced. With a lower value a client gives up on answers that a slow node would still have sent.
	Timeout time.Duration

	// Degrade makes the client decide on checks by their OnLost rules if no node answers within Timeout, as a node
	// does if it cannot reach the holder. Default: such checks return an error.
	Degrade bool

	// Clients is the number of clients. When Degrade applies the rule bucket.Share, a limit's rate is divided by this
	// number. Default: unknown, and such requests are denied.
	Clients int

	// NoLeases makes nodes decide on all checks. It is for programs that cannot call Close at their end, and for fleets
	// whose metrics have to count each check. Default: the client borrows tokens; see the package comment.
	NoLeases bool

	// TLS is the configuration of TLS connections: the CAs that verify nodes, and a certificate for nodes that
	// require one. Default: nil, plaintext, for trusted networks.
	TLS *tls.Config

	// Token is sent with every call, for nodes that require one. Without TLS others can read it on its way. Default:
	// none.
	Token string

	// DialOptions are applied after the client's own options. Default: none.
	DialOptions []grpc.DialOption

	// Logger receives one warning if two limits take turns on a key: see limiter.Config.Name. Default: slog.Default().
	Logger *slog.Logger
}

// The defaults and bounds of a client.
const (
	defaultInFlight = 10_000
	pingEvery       = 10 * time.Second // to an idle node; nodes refuse more frequent pings
	pingWait        = 3 * time.Second  // for the answer to a ping; without one the connection is closed
	connectWait     = 2 * time.Second  // for a connection
	degradeAfter    = time.Second      // Timeout with Degrade
	maxWaiting      = 10_000           // callers of Wait
)

// A Client checks limits at a cluster. It is safe for concurrent use by any number of goroutines. The more of them
// share one Client, the less a check costs.
type Client struct {
	inFlight *semaphore.Weighted
	nodes    []*nodeConn
	current  atomic.Int64 // number of switches to another node; modulo len(nodes) it is the index of the current node
	closed   atomic.Bool
	timeout  time.Duration // 0 for none
	probes   bool          // for checks, timeout applies only while the node is silent
	fallback *fallback     // nil without Config.Degrade
	lines    *limiter.Lines
	turns    *turns.Detector
	leases   *leases // nil with Config.NoLeases
}

// New returns a Client, which connects at its first call. An error wraps ErrConfig.
func New(c Config) (*Client, error) {
	if len(c.Targets) == 0 {
		return nil, fmt.Errorf("%w: no targets; expected the gRPC address (host:port) of at least one node", ErrConfig)
	}
	c.MaxInFlight = cmp.Or(c.MaxInFlight, defaultInFlight)
	if c.MaxInFlight < 0 {
		return nil, fmt.Errorf("%w: %d calls in flight; expected 1 or more, or 0 for %d", ErrConfig, c.MaxInFlight, defaultInFlight)
	}
	probes := false
	switch {
	case c.Timeout < 0:
		return nil, fmt.Errorf("%w: Timeout is %v; expected a positive duration, or 0 for the default", ErrConfig, c.Timeout)
	case c.Clients < 0:
		return nil, fmt.Errorf("%w: %d clients; expected 1 or more, or 0 if unknown", ErrConfig, c.Clients)
	case c.Degrade && c.Timeout == 0:
		c.Timeout, probes = degradeAfter, true
	}
	own := []grpc.DialOption{
		grpc.WithTransportCredentials(socket.Credentials(insecure.NewCredentials())),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingEvery, Timeout: pingWait}),
		grpc.WithConnectParams(connectParams()),
	}
	if c.TLS != nil {
		own[0] = grpc.WithTransportCredentials(socket.Credentials(credentials.NewTLS(c.TLS)))
	}
	if c.Token != "" {
		own = append(own, grpc.WithPerRPCCredentials(bearer.Credentials{Token: c.Token, Plain: c.TLS == nil}))
	}
	own = append(own, c.DialOptions...)
	client := &Client{inFlight: semaphore.NewWeighted(int64(c.MaxInFlight)), timeout: c.Timeout, probes: probes, lines: limiter.NewLines(maxWaiting)}
	client.turns = turns.New(cmp.Or(c.Logger, slog.Default()))
	if c.Degrade {
		client.fallback = newFallback(c.Clients)
	}
	for _, addr := range c.Targets {
		w, err := newNodeConn(addr, own)
		if err != nil {
			return nil, errors.Join(err, client.Close())
		}
		client.nodes = append(client.nodes, w)
	}
	if !c.NoLeases {
		client.leases = newLeases(client)
	}
	rand.Shuffle(len(client.nodes), func(i, j int) { client.nodes[i], client.nodes[j] = client.nodes[j], client.nodes[i] })
	return client, nil
}

func newNodeConn(addr string, opts []grpc.DialOption) (*nodeConn, error) {
	if _, _, err := net.SplitHostPort(addr); err != nil {
		return nil, fmt.Errorf("%w: target %q: %w; expected host:port", ErrConfig, addr, err)
	}
	conn, err := grpc.NewClient("passthrough:///"+addr, opts...)
	if err != nil {
		return nil, fmt.Errorf("%w: target %q: %w", ErrConfig, addr, err)
	}
	return &nodeConn{conn: conn}, nil
}

// Close gives borrowed tokens back, for which it waits a second at most, and closes all connections. Calls under way
// return ErrClosed. Close returns an error if closing a connection fails.
func (c *Client) Close() error {
	c.closed.Store(true)
	if c.leases != nil {
		c.leases.close()
	}
	var all error
	for _, w := range c.nodes {
		all = errors.Join(all, w.conn.Close())
	}
	return all
}

// Check takes the cost of r from its bucket, or denies r, as cluster.Node.Check does. A denial is returned as a
// Decision, not as an error. Check blocks until a node answers, no node can be reached, or ctx ends. If a lease
// decides, it does not block. If the key's holder is still silent shortly before ctx's deadline, the Decision is Undecided.
//
// If a node hangs, the client switches to another one as soon as the ctx of a waiting caller ends, or after 13 s at the
// latest. A call tries one node after the other as long as it is certain that nothing was taken. If r has an ID, it
// also tries again if that is uncertain, because the ID prevents a second charge.
//
// Errors wrap ErrClosed, ErrLost or ctx's error, or have a gRPC status. The status is InvalidArgument if r is not
// valid, Unavailable if no node can be reached, and ResourceExhausted if the node is overloaded, which
// transport.IsOverloaded reports. A call that an overloaded node refuses is not retried at other nodes, because they
// are just as busy. If Config.Degrade is set and no node answers, Check returns a Degraded Decision instead of an
// error. A node may still have taken the cost.
//
// An error also wraps cluster.ErrOlderMembers if a node is too old for a sliding window or a ban, and bucket.ErrBansFull if the
// limit has no room for more bans. Under a limit with a ban, a full node's error wraps bucket.ErrFull. Config.Degrade applies
// to none of these.
func (c *Client) Check(ctx context.Context, r bucket.Request) (d bucket.Decision, err error) {
	c.turns.Observe(&r)
	if c.leases != nil && c.leases.decide(&r, &d) {
		return d, nil
	}
	all, err := c.askAll(ctx, []bucket.Request{r})
	if err != nil {
		return bucket.Decision{}, err
	}
	return all[0], nil
}

// CheckAll takes the costs of all of rs, 1 to 1,000, or of none of them. Its Decisions are in the order of rs. It
// blocks and fails as Check does.
func (c *Client) CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	c.turns.ObserveAll(rs)
	if c.leases != nil && len(rs) <= messageChecks && c.leases.borrower.Count() > 0 {
		return c.leases.checkAll(rs, func(rs []bucket.Request) (bucket.Decisions, error) { return c.askAll(ctx, rs) })
	}
	return c.askAll(ctx, rs)
}

// askAll is CheckAll without leases.
func (c *Client) askAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	q := call{checks: make([]*pb.CheckRequest, len(rs)), repeats: true}
	for i := range rs {
		if l := &rs[i].Limit; l.KeepsHistory() { // its text might hide an invalid field from the node
			if err := l.Validate(); err != nil {
				return nil, status.Error(codes.InvalidArgument, err.Error())
			}
		}
		q.checks[i] = checkOf(&rs[i])
		q.bytes += checkBytes + len(rs[i].Key) + len(rs[i].ID) + len(rs[i].Limit.Zone) + len(q.checks[i].GetLimit())
		q.hasBan = q.hasBan || rs[i].Limit.HasBan()
		q.repeats = q.repeats && rs[i].ID != ""
	}
	if q.bytes > messageBytes && len(rs) > 1 {
		return nil, status.Errorf(codes.InvalidArgument, "%d checks total %d bytes; the maximum is %d bytes", len(rs), q.bytes, messageBytes)
	}
	if ds := bucket.Denial(rs); ds != nil {
		return ds, nil
	}
	if c.closed.Load() {
		return nil, ErrClosed
	}
	answer, err := c.askInTime(ctx, &q)
	if err != nil && c.fallback != nil && isLost(err) && ctx.Err() == nil {
		return c.fallback.decide(time.Now(), rs, errors.Is(err, context.DeadlineExceeded))
	}
	if err != nil {
		return nil, explainUnknownLimit(rs, err)
	}
	if c.fallback != nil {
		c.fallback.onAnswer()
	}
	checks := answer.GetDecision().GetChecks()
	if len(checks) != len(rs) {
		return nil, status.Errorf(codes.Internal, "got %d decisions for %d checks", len(checks), len(rs))
	}
	all := make(bucket.Decisions, len(rs))
	for i, m := range checks {
		all[i] = decisionOf(m)
	}
	if c.leases != nil {
		c.leases.record(rs, all) //nolint:contextcheck // a lease outlives the call
	}
	return all, nil
}

// withTimeout returns ctx with a deadline after Config.Timeout.
func (c *Client) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if c.timeout == 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, c.timeout)
}

// ask sends the given call to each node in turn until one answers.
func (c *Client) ask(ctx context.Context, what *call) (*pb.StreamChecksResponse, error) {
	if err := c.inFlight.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer c.inFlight.Release(1)
	for tried := 1; ; tried++ {
		at, q := c.current.Load(), &call{
			checks: what.checks, lend: what.lend, bytes: what.bytes, repeats: what.repeats, deadline: what.deadline, done: make(chan struct{}),
		}
		answer, err := c.nodes[at%int64(len(c.nodes))].ask(ctx, q)
		switch {
		case err == nil:
			return answer, nil
		case c.closed.Load():
			return nil, ErrClosed
		case ctx.Err() != nil:
			if errors.Is(err, errSilent) {
				c.current.CompareAndSwap(at, at+1) // it may hang, so later calls use another node
			}
			return nil, ctx.Err()
		case what.hasBan && isFull(err):
			return nil, &causedError{err, []error{bucket.ErrFull}}
		case !errors.Is(err, errUndecided) && !(q.repeats && errors.Is(err, ErrLost)):
			return nil, err
		}
		c.current.CompareAndSwap(at, at+1)
		if tried > len(c.nodes) { // the first node gets a second try, because it may only have ended its stream
			return nil, err
		}
	}
}

// Peek returns the level of key's bucket under limit l and takes nothing. If no token is left, RetryAfter is the time
// until the next one; see bucket.Decision.NextToken. It blocks and fails as Check does.
func (c *Client) Peek(ctx context.Context, key string, l bucket.Limit) (bucket.Decision, error) {
	d, err := c.Check(ctx, bucket.Request{Key: key, Limit: l})
	if err == nil {
		d.RetryAfter = d.NextToken(&l)
	}
	return d, err
}

// Wait takes the cost of r like Check, but waits until the limit allows it. Callers that wait here for one key are
// served in the order in which they came. As soon as it is certain that ctx ends before r's turn, or that waiting
// does not help, it returns an error that wraps cluster.ErrTooLate. If 10,000 callers wait already, the error is
// limiter.ErrCrowded. Other errors are those of Check.
func (c *Client) Wait(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	return c.lines.Wait(ctx, r.Key, r.Cost, r.Limit, func(ctx context.Context) (bucket.Decision, error) {
		r.CapDelay(protocol.MaxDelay(ctx))
		return c.Check(ctx, r)
	})
}

// Settle settles reservations, 1 to 1,000 of them, as cluster.Node.Settle does. It blocks and fails as Check does.
// After an error some may be settled all the same; it is safe to settle them again. If the error wraps cluster.ErrOlderMembers,
// the costs are settled, but a node was too old for an Outcome.
func (c *Client) Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error) {
	q := &pb.SettleRequest{Settlements: make([]*pb.Settlement, len(s))}
	hasOutcome := false
	for i := range s {
		q.Settlements[i] = &pb.Settlement{Key: s[i].Key, Id: s[i].ID, Cost: s[i].Cost, RenewNs: int64(s[i].Renew), Outcome: outcomeOf(s[i].Outcome)}
		hasOutcome = hasOutcome || s[i].Outcome != bucket.NoOutcome
	}
	var answer *pb.SettleResponse
	err := c.tryNodes(ctx, func(ctx context.Context, node *grpc.ClientConn) (err error) {
		answer, err = pb.NewNoriaClient(node).Settle(ctx, q)
		return err
	})
	if err != nil {
		return nil, err
	}
	settled, err := settledOf(answer, len(s))
	if err == nil && hasOutcome && !answer.GetOutcomesAccepted() {
		err = olderNodeError("settled the costs but ignored the outcomes")
	}
	return settled, err
}

// settledOf converts a SettleResponse. The argument want is the number of settlements that it must contain.
func settledOf(answer *pb.SettleResponse, want int) ([]bucket.Settled, error) {
	if len(answer.GetSettled()) != want {
		return nil, status.Errorf(codes.Internal, "got %d results for %d settlements", len(answer.GetSettled()), want)
	}
	said := make([]bucket.Settled, want)
	for i, m := range answer.GetSettled() {
		said[i] = bucket.Settled{Known: m.GetKnown(), Reserved: m.GetReserved(), Charged: m.GetCharged()}
	}
	return said, nil
}

// Reset makes the bucket of key full again, and lifts its ban or block. It blocks and fails as Check does.
func (c *Client) Reset(ctx context.Context, key string) error {
	return c.tryNodes(ctx, func(ctx context.Context, node *grpc.ClientConn) error {
		_, err := pb.NewNoriaClient(node).Reset(ctx, &pb.ResetRequest{Key: key})
		return err
	})
}

// tryNodes calls the function do with each node in turn until one answers. The function must be idempotent, because it
// may be called again after it had an effect.
func (c *Client) tryNodes(ctx context.Context, do func(ctx context.Context, node *grpc.ClientConn) error) error {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	for tried := 1; ; tried++ {
		at := c.current.Load()
		err := withCause(do(ctx, c.nodes[at%int64(len(c.nodes))].conn))
		switch {
		case err == nil:
			return nil
		case c.closed.Load():
			return ErrClosed
		case !isUnavailable(err) || tried > len(c.nodes):
			return err
		}
		c.current.CompareAndSwap(at, at+1)
	}
}
