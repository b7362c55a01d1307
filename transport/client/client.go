// Package client checks limits on a remote cluster over the public gRPC API, with the methods of a
// cluster.Node. Goroutines share one stream, which batches concurrent checks and fails over to
// another node.
//
// This package is for applications.
//
// # Leases
//
// Like a node, a client leases tokens for hot keys and decides those checks in memory, about as
// fast (see BenchmarkLease), with Source bucket.FromLease. Only fast rates are leased, and a key's
// leases total at most bucket.Limit.MaxLent tokens.
//
// Leases never exceed the limit, whichever process fails. Tokens leave the bucket when granted.
// They are valid for half a second from the request, by the client's monotonic clock, and the
// holder waits an eighth longer. So a stalled client finds its lease expired. On most systems, only
// suspending the machine stops that clock and prolongs a lease. Exiting without Close forfeits the
// tokens; a key's total losses stay below one second of refill.
//
// The client borrows under its own identity, and its node only relays the messages of package
// lease. Nodes thus keep no state and need no nested leases, and any node can relay a renewal.
//
// Leases do not apply to requests with an ID, a reservation or bucket.Sync, to limits with a queue,
// window, ban or small burst, or with nodes too old to support them.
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
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/port/bearer"
	"github.com/noriahq/noria/internal/port/socket"
	"github.com/noriahq/noria/transport/internal/alternation"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// Errors of a Client. Errors of nodes have a gRPC status.
var (
	ErrConfig = errors.New("client configuration")
	ErrClosed = failure.ErrClosed
	ErrLost   = failure.ErrLost // no response, so tokens may have been taken
)

// Config configures a Client. Targets is required.
type Config struct {
	// Targets are the nodes' gRPC addresses (host:port). The client starts at a random one and
	// fails over to the next.
	Targets []string

	// MaxInFlight bounds concurrent calls; others wait. Default: 10,000, so that one unresponsive
	// holder does not starve other calls.
	MaxInFlight int

	// Timeout bounds each call, and is propagated to the node. Low values discard slow nodes'
	// responses. Default: none or, with Degrade, 1s. That default extends to 10s for checks at a
	// live node, to allow a holder failover.
	Timeout time.Duration

	// Degrade decides checks by their fallback rules (OnLost), instead of failing, if no node
	// responds within Timeout.
	Degrade bool

	// Clients is the number of clients, among which Degrade divides bucket.Share rates. If it is 0,
	// such requests are denied.
	Clients int

	// NoLeases sends every check to a node. Use it if the program cannot call Close, or if node
	// metrics must count each check.
	NoLeases bool

	// TLS has the trusted CAs and an optional client certificate. Default: plaintext, for trusted networks.
	TLS *tls.Config

	// Token is an optional bearer token. Without TLS it is sent in the clear.
	Token string

	// DialOptions are applied after the client's own.
	DialOptions []grpc.DialOption

	// Logger gets one warning if two limits alternate on a key; see limiter.Config.Name. Default:
	// slog.Default().
	Logger *slog.Logger
}

const (
	defaultInFlight = 10_000
	pingInterval    = 10 * time.Second // nodes reject more frequent pings
	pingTimeout     = 3 * time.Second
	connectTimeout  = 2 * time.Second
	degradeAfter    = time.Second // Timeout with Degrade
	maxWaiting      = 10_000      // callers of Wait
)

// A Client checks limits on a cluster. It is safe for concurrent use, and sharing one lowers the
// cost per check.
type Client struct {
	inFlight       *semaphore.Weighted
	nodes          []*nodeConn
	current        atomic.Int64 // failover count; indexes nodes, modulo its length
	closed         atomic.Bool
	timeout        time.Duration // 0 for none
	probes         bool          // for checks, timeout applies only while the node is silent
	fallback       *fallback     // nil without Config.Degrade
	waitQueues     *limiter.Lines
	limitConflicts *alternation.Detector
	leases         *leases // nil with Config.NoLeases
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
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingInterval, Timeout: pingTimeout}),
		grpc.WithConnectParams(connectParams()),
	}
	if c.TLS != nil {
		own[0] = grpc.WithTransportCredentials(socket.Credentials(credentials.NewTLS(c.TLS)))
	}
	if c.Token != "" {
		own = append(own, grpc.WithPerRPCCredentials(bearer.Credentials{Token: c.Token, Plain: c.TLS == nil}))
	}
	own = append(append(own, socket.GRPCDialOptions()...), c.DialOptions...)
	client := &Client{
		inFlight: semaphore.NewWeighted(int64(c.MaxInFlight)), timeout: c.Timeout, probes: probes, waitQueues: limiter.NewLines(maxWaiting),
	}
	client.limitConflicts = alternation.New(cmp.Or(c.Logger, slog.Default()))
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

// Close returns leased tokens, waiting up to a second, and closes all connections, returning their
// errors. In-flight calls fail with ErrClosed.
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

// Check takes r's cost or denies r, like cluster.Node.Check. A denial is a Decision, not an error.
// Unless a lease decides, it blocks until a node responds, none is reachable, or ctx ends. If the
// holder has not responded shortly before ctx's deadline, the Decision is Undecided: a rejection,
// though the caller may be within its limit.
//
// The client leaves a hung node when a waiting caller's ctx ends, or within 13 s. A call is retried
// on other nodes only if nothing was taken, or if r has an ID, which prevents a double charge.
//
// Errors wrap ErrClosed, ErrLost or ctx's error, or have a gRPC status:
//   - InvalidArgument: r is invalid.
//   - Unavailable: no node is reachable.
//   - ResourceExhausted: overload (see failure.IsOverloaded). It is not retried, because other
//     nodes are equally busy.
//
// With Config.Degrade, an outage yields a Degraded Decision instead, though a node may have taken
// the cost. Degrade never hides bucket.ErrBansFull, or bucket.ErrFull under a limit with a ban.
func (c *Client) Check(ctx context.Context, r bucket.Request) (d bucket.Decision, err error) {
	c.limitConflicts.Observe(&r)
	if c.leases != nil && c.leases.decide(&r, &d) {
		return d, nil
	}
	all, err := c.checkRemote(ctx, []bucket.Request{r})
	if err != nil {
		return bucket.Decision{}, err
	}
	return all[0], nil
}

// CheckAll atomically checks 1 to 1,000 requests and returns their Decisions in order. It blocks
// and fails as Check does.
func (c *Client) CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	c.limitConflicts.ObserveAll(rs)
	if c.leases != nil && len(rs) <= messageChecks && c.leases.borrower.Count() > 0 {
		return c.leases.checkAll(rs, func(rs []bucket.Request) (bucket.Decisions, error) { return c.checkRemote(ctx, rs) })
	}
	return c.checkRemote(ctx, rs)
}

// checkRemote is CheckAll without leases.
func (c *Client) checkRemote(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	q := call{checks: make([]*pb.CheckRequest, len(rs)), idempotent: true}
	for i := range rs {
		if l := &rs[i].Limit; l.KeepsHistory() { // its text might hide an invalid field from the node
			if err := l.Validate(); err != nil {
				return nil, status.Error(codes.InvalidArgument, err.Error())
			}
		}
		q.checks[i] = checkOf(&rs[i])
		q.bytes += checkBytes + len(rs[i].Key) + len(rs[i].ID) + len(rs[i].Limit.Zone) + len(q.checks[i].GetLimit())
		q.hasBan = q.hasBan || rs[i].Limit.HasBan()
		q.idempotent = q.idempotent && rs[i].ID != ""
	}
	if q.bytes > messageBytes && len(rs) > 1 {
		return nil, status.Errorf(codes.InvalidArgument, "%d checks total %d bytes; the maximum is %d bytes",
			len(rs), q.bytes, messageBytes)
	}
	if ds := bucket.Denial(rs); ds != nil {
		return ds, nil
	}
	if c.closed.Load() {
		return nil, ErrClosed
	}
	resp, err := c.sendWithTimeout(ctx, &q)
	if err != nil && c.fallback != nil && isLost(err) && ctx.Err() == nil {
		return c.fallback.decide(time.Now(), rs, errors.Is(err, context.DeadlineExceeded))
	}
	if err != nil {
		return nil, err
	}
	if c.fallback != nil {
		c.fallback.onResponse()
	}
	checks := resp.GetDecision().GetChecks()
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

func (c *Client) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if c.timeout == 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, c.timeout)
}

// send tries each node in turn until one responds.
func (c *Client) send(ctx context.Context, what *call) (*pb.StreamChecksResponse, error) {
	if err := c.inFlight.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer c.inFlight.Release(1)
	for tried := 1; ; tried++ {
		at, q := c.current.Load(), &call{
			checks: what.checks, lend: what.lend, bytes: what.bytes, idempotent: what.idempotent,
			deadline: what.deadline, done: make(chan struct{}),
		}
		resp, err := c.nodes[at%int64(len(c.nodes))].send(ctx, q)
		switch {
		case err == nil:
			return resp, nil
		case c.closed.Load():
			return nil, ErrClosed
		case ctx.Err() != nil:
			if errors.Is(err, errSilent) {
				c.current.CompareAndSwap(at, at+1) // it may hang, so later calls use another node
			}
			return nil, ctx.Err()
		case what.hasBan && isFull(err):
			return nil, &causedError{err, []error{bucket.ErrFull}}
		case !errors.Is(err, errUndecided) && !(q.idempotent && errors.Is(err, ErrLost)):
			return nil, err
		}
		c.current.CompareAndSwap(at, at+1)
		if tried > len(c.nodes) { // retry the first node, whose stream may merely have ended
			return nil, err
		}
	}
}

// Peek returns key's level without taking tokens. If none remain, RetryAfter is the time until the
// next; see bucket.Decision.NextToken. It blocks and fails as Check does.
func (c *Client) Peek(ctx context.Context, key string, l bucket.Limit) (bucket.Decision, error) {
	d, err := c.Check(ctx, bucket.Request{Key: key, Limit: l})
	if err == nil {
		d.RetryAfter = d.NextToken(&l)
	}
	return d, err
}

// Wait is Check, but blocks until r is allowed, in FIFO order per key and Client. The error wraps
// cluster.ErrTooLate as soon as r cannot be allowed before ctx ends, or ever, and
// limiter.ErrCrowded beyond 10,000 waiters.
func (c *Client) Wait(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	return c.waitQueues.Wait(ctx, r.Key, r.Cost, r.Limit, func(ctx context.Context) (bucket.Decision, error) {
		r.CapDelay(protocol.MaxDelay(ctx))
		return c.Check(ctx, r)
	})
}

// Settle settles 1 to 1,000 reservations, like cluster.Node.Settle. It blocks and fails as Check
// does, may succeed partially, and is safe to retry.
func (c *Client) Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error) {
	q := &pb.SettleRequest{Settlements: make([]*pb.Settlement, len(s))}
	for i := range s {
		q.Settlements[i] = &pb.Settlement{
			Key: s[i].Key, Id: s[i].ID, Cost: s[i].Cost, RenewNs: int64(s[i].Renew), Outcome: outcomeOf(s[i].Outcome),
		}
	}
	var resp *pb.SettleResponse
	err := c.tryNodes(ctx, func(ctx context.Context, node *grpc.ClientConn) (err error) {
		resp, err = pb.NewNoriaClient(node).Settle(ctx, q)
		return err
	})
	if err != nil {
		return nil, err
	}
	return settledOf(resp, len(s))
}

// settledOf converts a response that must have want results.
func settledOf(resp *pb.SettleResponse, want int) ([]bucket.Settled, error) {
	if len(resp.GetSettled()) != want {
		return nil, status.Errorf(codes.Internal, "got %d results for %d settlements", len(resp.GetSettled()), want)
	}
	results := make([]bucket.Settled, want)
	for i, m := range resp.GetSettled() {
		results[i] = bucket.Settled{Known: m.GetKnown(), Reserved: m.GetReserved(), Charged: m.GetCharged()}
	}
	return results, nil
}

// Reset makes the bucket of key full again, and lifts its ban or block. It blocks and fails as Check does.
func (c *Client) Reset(ctx context.Context, key string) error {
	return c.tryNodes(ctx, func(ctx context.Context, node *grpc.ClientConn) error {
		_, err := pb.NewNoriaClient(node).Reset(ctx, &pb.ResetRequest{Key: key})
		return err
	})
}

// tryNodes calls do, which must be idempotent, on each node until one responds.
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
