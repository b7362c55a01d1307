package rls_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	commonpb "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	typepb "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/internal/testkit/grpctest"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/rls"
)

// A fixture is a node's rate limit service with an in-memory gRPC client.
type fixture struct {
	*rls.Service
	t      *testing.T
	conn   *grpc.ClientConn
	client ratelimitpb.RateLimitServiceClient
	what   string // name of the current case
}

func newFixture(t *testing.T, n *cluster.Node, text string) *fixture {
	t.Helper()
	return newFixtureWith(t, n, rls.Config{Limiter: n, Ledger: n.Ledger(), Traffic: n.Traffic(), Rules: rules(t, text)})
}

func newFixtureWith(t *testing.T, n *cluster.Node, c rls.Config) *fixture {
	t.Helper()
	s, err := rls.New(c)
	if err != nil {
		t.Fatal(err)
	}
	server := api.NewGRPC(n, api.Config{})
	s.Register(server)
	conn := grpctest.Dial(t, server)
	return &fixture{Service: s, t: t, conn: conn, client: ratelimitpb.NewRateLimitServiceClient(conn)}
}

func rules(t testing.TB, text string) *descriptors.Rules {
	t.Helper()
	return mustParse(t, text)
}

func mustParse(t interface{ Fatalf(string, ...any) }, text string) *descriptors.Rules {
	r, err := descriptors.Parse(descriptors.File{Name: "rls.yaml", Text: []byte(text)})
	if err != nil {
		t.Fatalf("Parse: %v", err)
	}
	return r
}

// send returns the summarized response, or the error's code and text.
func (r *fixture) send(q *ratelimitpb.RateLimitRequest) string {
	r.t.Helper()
	got, err := r.client.ShouldRateLimit(r.t.Context(), q)
	if err != nil {
		return fmt.Sprintf("%s: %s", status.Code(err), status.Convert(err).Message())
	}
	return summarize(got)
}

// summarize formats a response:
//
//	OVER: OVER 5/MINUTE left 0 | OK files 3/DAY left 2 | OK
func summarize(m *ratelimitpb.RateLimitResponse) string {
	all := make([]string, len(m.GetStatuses()))
	for i, s := range m.GetStatuses() {
		all[i] = shortCode(s.GetCode())
		if l := s.GetCurrentLimit(); l != nil {
			if l.GetName() != "" {
				all[i] += " " + l.GetName()
			}
			many := ""
			if n := l.GetUnitMultiplier().GetValue(); n > 0 {
				many = fmt.Sprint(n)
			}
			all[i] += fmt.Sprintf(" %d/%s%s", l.GetRequestsPerUnit(), many, l.GetUnit())
		}
		if n := s.GetLimitRemaining(); n > 0 || s.GetCurrentLimit() != nil {
			all[i] += fmt.Sprintf(" left %d", n)
		}
	}
	return shortCode(m.GetOverallCode()) + ": " + strings.Join(all, " | ")
}

func shortCode(c ratelimitpb.RateLimitResponse_Code) string {
	return strings.TrimSuffix(c.String(), "_LIMIT")
}

// req returns a request for the domain d.
func req(all ...*commonpb.RateLimitDescriptor) *ratelimitpb.RateLimitRequest {
	return &ratelimitpb.RateLimitRequest{Domain: "d", Descriptors: all}
}

// hits is req with a hits_addend.
func hits(n uint32, all ...*commonpb.RateLimitDescriptor) *ratelimitpb.RateLimitRequest {
	q := req(all...)
	q.HitsAddend = n
	return q
}

func inDomain(domain string, all ...*commonpb.RateLimitDescriptor) *ratelimitpb.RateLimitRequest {
	q := req(all...)
	q.Domain = domain
	return q
}

// desc returns a descriptor of key=value pairs.
func desc(pairs ...string) *commonpb.RateLimitDescriptor {
	d := &commonpb.RateLimitDescriptor{}
	for _, p := range pairs {
		key, value, _ := strings.Cut(p, "=")
		d.Entries = append(d.Entries, &commonpb.RateLimitDescriptor_Entry{Key: key, Value: value})
	}
	return d
}

func withHits(n uint64, d *commonpb.RateLimitDescriptor) *commonpb.RateLimitDescriptor {
	d.HitsAddend = wrapperspb.UInt64(n)
	return d
}

func withLimit(n uint32, unit typepb.RateLimitUnit, d *commonpb.RateLimitDescriptor) *commonpb.RateLimitDescriptor {
	d.Limit = &commonpb.RateLimitDescriptor_RateLimitOverride{RequestsPerUnit: n, Unit: unit}
	return d
}

// every sets the unit multiplier of d's limit.
func every(n uint32, d *commonpb.RateLimitDescriptor) *commonpb.RateLimitDescriptor {
	d.Limit.UnitMultiplier = wrapperspb.UInt32(n)
	return d
}

// refund makes d's addend negative.
func refund(d *commonpb.RateLimitDescriptor) *commonpb.RateLimitDescriptor {
	d.IsNegativeHits = true
	return d
}

// A step is a request with its expected summary, or a pause.
type step struct {
	req   *ratelimitpb.RateLimitRequest
	want  string
	times int // 0 means once
	sleep time.Duration
}
