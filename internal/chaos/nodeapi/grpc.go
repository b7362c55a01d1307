package nodeapi

import (
	"context"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/noriahq/noria/transport/noriapb"
)

// GRPC is a Client of the gRPC API. It makes one call for each request.
type GRPC struct{ Conn *grpc.ClientConn }

// Check implements Client.
func (g GRPC) Check(ctx context.Context, c Check) (Answer, error) {
	r, err := noriapb.NewNoriaClient(g.Conn).Check(ctx, c.request())
	if err != nil {
		return Answer{}, err
	}
	return fromResponse(r), nil
}

// CheckAll implements Client.
func (g GRPC) CheckAll(ctx context.Context, checks []Check) (Answer, error) {
	r, err := noriapb.NewNoriaClient(g.Conn).CheckAll(ctx, &noriapb.CheckAllRequest{Checks: Requests(checks)})
	if err != nil {
		return Answer{}, err
	}
	return fromAllResponse(r), nil
}

// Settle settles the reservations that the checks made. The Cost of each check is the final one, and must not be nil.
func (g GRPC) Settle(ctx context.Context, checks []Check) error {
	var r noriapb.SettleRequest
	for _, c := range checks {
		r.Settlements = append(r.Settlements, &noriapb.Settlement{Key: c.Key, Id: c.ID, Cost: *c.Cost})
	}
	_, err := noriapb.NewNoriaClient(g.Conn).Settle(ctx, &r)
	return err
}

// Close implements Client. Requests in flight fail.
func (g GRPC) Close() { _ = g.Conn.Close() } // it fails only if it is closed already

// Requests converts checks for gRPC.
func Requests(checks []Check) []*noriapb.CheckRequest {
	all := make([]*noriapb.CheckRequest, len(checks))
	for i := range checks {
		all[i] = checks[i].request()
	}
	return all
}

func (c *Check) request() *noriapb.CheckRequest {
	return &noriapb.CheckRequest{
		Key: c.Key, Limit: c.Limit, Cost: c.Cost, Id: c.ID, Name: c.Name, ReserveNs: c.TTLMS * int64(time.Millisecond),
		Durability: noriapb.Durability(enumValue(noriapb.Durability_value, "DURABILITY_", c.Durability)),
		OnLost:     noriapb.OnLost(enumValue(noriapb.OnLost_value, "ON_LOST_", c.OnLost)),
		ColdStart:  noriapb.ColdStart(enumValue(noriapb.ColdStart_value, "COLD_START_", c.ColdStart)),
	}
}

// enumValue returns the enumeration value that the HTTP API calls s, or 0, the default, if s is empty.
func enumValue(values map[string]int32, prefix, s string) int32 {
	if s == "" {
		return 0
	}
	return values[prefix+strings.ToUpper(s)]
}

// fromAllResponse converts a response from gRPC. Its Node and Source are those of a degraded check,
// or else of the first one.
func fromAllResponse(r *noriapb.CheckAllResponse) Answer {
	a := Answer{
		Allowed: r.GetAllowed(), DeniedBy: r.GetDeniedBy(), RetryAfterMS: millis(r.GetRetryAfterNs()), DelayMS: millis(r.GetDelayNs()),
		Checks: make([]Answer, len(r.GetChecks())),
	}
	for i, m := range r.GetChecks() {
		one := fromResponse(m)
		if one.Degraded() || a.Node == "" && !a.Degraded() {
			a.Source, a.Node = one.Source, one.Node
		}
		a.Checks[i], a.Delay = one, max(a.Delay, one.Delay)
	}
	return a
}

func fromResponse(m *noriapb.CheckResponse) Answer {
	source := "holder" // the common case allocates nothing
	if s := m.GetSource(); s != noriapb.Source_SOURCE_HOLDER {
		source = strings.ToLower(strings.TrimPrefix(s.String(), "SOURCE_"))
	}
	return Answer{
		Allowed: m.GetAllowed(), Remaining: m.GetRemaining(), Node: m.GetNode(), Source: source, Delay: time.Duration(m.GetDelayNs()),
		RetryAfterMS: millis(m.GetRetryAfterNs()), ResetAfterMS: millis(m.GetResetAfterNs()), DelayMS: millis(m.GetDelayNs()),
	}
}

// millis converts nanoseconds to milliseconds and rounds up. -1 stays -1.
func millis(ns int64) int64 {
	if ns < 0 {
		return -1
	}
	return (ns + int64(time.Millisecond) - 1) / int64(time.Millisecond)
}
