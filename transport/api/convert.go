package api

import (
	"fmt"
	"math"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/failure"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// This file converts checks and decisions from and to protobuf. on_lost is the fallback rule while
// the holder is unreachable, and cold_start is how full a bucket starts if a failover lost it.
// Undecided marks a rejection that says nothing about the limit.

// readCheck converts m, which may be nil, to a check and validates it.
func (ls *limitCache) readCheck(at checkIndex, m *pb.CheckRequest) (c check, err error) {
	if m == nil {
		return c, missingKey(at)
	}
	c = check{name: m.GetName(), req: bucket.Request{Key: m.GetKey(), Cost: 1, ID: m.GetId()}}
	if m.Cost != nil {
		c.req.Cost = *m.Cost
	}
	if err := validKey(at, c.req.Key); err != nil {
		return c, err
	}
	if err := validCost(at, c.req.Cost); err != nil {
		return c, err
	}
	if err := validID(at, c.req.ID); err != nil {
		return c, err
	}
	if err := validName(at, c.name); err != nil {
		return c, err
	}
	known, err := ls.readLimit(at, m.GetLimit(), m.GetLimitSpec())
	if err != nil {
		return c, err
	}
	c.req.Limit, c.text = known.limit, known.text
	c.req.HasMaxDelay, c.req.MaxDelay = m.MaxDelayNs != nil, time.Duration(m.GetMaxDelayNs())
	c.req.Reserve = time.Duration(m.GetReserveNs())
	if err := validReserve(at, &c.req, c.text); err != nil {
		return c, err
	}
	if err := validBurst(at, c.req.Cost, known); err != nil {
		return c, err
	}
	return c, c.readEnums(at, m)
}

func (c *check) readEnums(at checkIndex, m *pb.CheckRequest) (err error) {
	if c.req.Durability, err = durabilityOf(at, m.GetDurability()); err != nil {
		return err
	}
	if c.req.OnLost, err = onLostOf(at, m.GetOnLost()); err != nil {
		return err
	}
	c.req.ColdStart, err = coldStartOf(at, m.GetColdStart())
	return err
}

func (ls *limitCache) readChecks(ms []*pb.CheckRequest) ([]check, error) {
	if err := validCount(len(ms)); err != nil {
		return nil, err
	}
	checks := make([]check, len(ms))
	for i, m := range ms {
		c, err := ls.readCheck(checkIndex(i), m)
		if err != nil {
			return nil, err
		}
		checks[i] = c
	}
	return checks, nil
}

// readLimit reads a limit that is given either as text or as numbers.
func (ls *limitCache) readLimit(at checkIndex, text string, spec *pb.LimitSpec) (limitText, error) {
	switch {
	case spec == nil && text == "":
		return limitText{}, missingLimit(at)
	case spec == nil:
		return ls.parse(at, text)
	case text != "":
		return limitText{}, fmt.Errorf("%w: both %s and %s are set; set only one",
			failure.ErrRequest, at.fieldName("limit"), at.fieldName("limit_spec"))
	}
	window, err := windowOf(at, spec.GetWindow())
	if err != nil {
		return limitText{}, err
	}
	return ls.validate(at, bucket.Limit{
		Tokens: spec.GetTokens(),
		Per:    time.Duration(spec.GetPerNs()),
		Burst:  spec.GetBurst(),
		Queue:  spec.GetQueue(),
		Window: window,
		Zone:   spec.GetZone(),
	})
}

// windowOf converts w to a bucket.Window. Both types use the same numbers.
func windowOf(at checkIndex, w pb.Window) (bucket.Window, error) {
	if w < 0 || w > math.MaxUint8 || !bucket.Window(w).IsAsked() {
		return 0, fmt.Errorf("%w: %s is %d; expected 0 to %d, or %d",
			failure.ErrRequest, at.fieldName("limit_spec.window"), w, pb.Window_WINDOW_CONCURRENCY, pb.Window_WINDOW_SLIDING)
	}
	return bucket.Window(w), nil
}

func durabilityOf(at checkIndex, d pb.Durability) (bucket.Durability, error) {
	switch d {
	case pb.Durability_DURABILITY_UNSPECIFIED:
		return 0, nil
	case pb.Durability_DURABILITY_ASYNC:
		return bucket.Async, nil
	case pb.Durability_DURABILITY_SYNC:
		return bucket.Sync, nil
	case pb.Durability_DURABILITY_NONE:
		return bucket.Ephemeral, nil
	}
	return 0, unknownEnumNumber(at, "durability", int32(d), len(pb.Durability_name))
}

func onLostOf(at checkIndex, o pb.OnLost) (bucket.OnLost, error) {
	switch o {
	case pb.OnLost_ON_LOST_UNSPECIFIED, pb.OnLost_ON_LOST_SHARE:
		return bucket.Share, nil
	case pb.OnLost_ON_LOST_DENY:
		return bucket.Deny, nil
	case pb.OnLost_ON_LOST_ALLOW:
		return bucket.Allow, nil
	}
	return 0, unknownEnumNumber(at, "on_lost", int32(o), len(pb.OnLost_name))
}

func coldStartOf(at checkIndex, c pb.ColdStart) (bucket.ColdStart, error) {
	switch c {
	case pb.ColdStart_COLD_START_UNSPECIFIED:
		return 0, nil
	case pb.ColdStart_COLD_START_FULL:
		return bucket.Full, nil
	case pb.ColdStart_COLD_START_EMPTY:
		return bucket.Empty, nil
	}
	return 0, unknownEnumNumber(at, "cold_start", int32(c), len(pb.ColdStart_name))
}

func outcomeOf(o pb.Outcome) (bucket.Outcome, error) {
	switch o {
	case pb.Outcome_OUTCOME_UNSPECIFIED:
		return bucket.NoOutcome, nil
	case pb.Outcome_OUTCOME_COUNTED:
		return bucket.Counted, nil
	case pb.Outcome_OUTCOME_CLEARED:
		return bucket.Cleared, nil
	}
	return 0, unknownEnumNumber(single, "outcome", int32(o), len(pb.Outcome_name))
}

func unknownEnumNumber(at checkIndex, field string, v int32, n int) error {
	return fmt.Errorf("%w: %s is %d; expected 0 to %d", failure.ErrRequest, at.fieldName(field), v, n-1)
}

func checkResponse(d *bucket.Decision) *pb.CheckResponse {
	return &pb.CheckResponse{
		Allowed:      d.Allowed,
		Remaining:    d.Remaining,
		RetryAfterNs: nanos(d.RetryAfter),
		ResetAfterNs: nanos(d.ResetAfter),
		DelayNs:      nanos(d.Delay),
		Source:       sourceNumber(sourceOf(d)),
		Node:         d.Node,
		Undecided:    d.Undecided,
		TooLate:      d.TooLate,
		Banned:       d.Banned,
		Reserved:     d.Reserved,
	}
}

func checkAllResponse(v *verdict) *pb.CheckAllResponse {
	m := &pb.CheckAllResponse{
		Allowed:      v.allowed,
		DeniedBy:     v.deniedBy,
		RetryAfterNs: nanos(v.retryAfter),
		DelayNs:      nanos(v.delay),
		Undecided:    v.decisions[v.main].Undecided,
		Checks:       make([]*pb.CheckResponse, len(v.decisions)),
	}
	for i := range v.decisions {
		m.Checks[i] = checkResponse(&v.decisions[i])
	}
	m.Checks[v.main].Reason = v.reason
	return m
}

// nanos returns d in nanoseconds, or -1 for bucket.Never.
func nanos(d time.Duration) int64 {
	if d == bucket.Never {
		return -1
	}
	return int64(d)
}

func sourceNumber(s bucket.Source) pb.Source {
	switch s {
	case bucket.FromHolder:
		return pb.Source_SOURCE_HOLDER
	case bucket.FromLease:
		return pb.Source_SOURCE_LEASE
	case bucket.FromDenial:
		return pb.Source_SOURCE_DENIAL
	case bucket.FromDegraded:
		return pb.Source_SOURCE_DEGRADED
	}
	return pb.Source_SOURCE_UNSPECIFIED
}

func statusResponse(s *cluster.Status) *pb.StatusResponse {
	m := &pb.StatusResponse{
		Node:       string(s.Node),
		Ready:      s.Ready,
		Label:      s.Label,
		Epoch:      s.Epoch,
		Ring:       s.Ring,
		Members:    make([]*pb.Member, len(s.Members)),
		Partitions: int64(s.Partitions),
		Keys:       int64(s.Keys),
		Evicted:    s.Evicted,
		Degraded:   s.Degraded,
		UptimeNs:   int64(s.Uptime),
		Role:       string(s.Role),

		Policy:       s.Policy,
		Policies:     int64(s.Policies),
		Reservations: int64(s.Reservations),
		OutageNs:     int64(s.Outage),
		Holders:      int64(s.Holders),
		Problems:     s.Problems,
		Warnings:     s.Warnings,
		Admin:        s.Admin,

		QuotasDropped: s.QuotasDropped,
		QuotasRefused: s.QuotasRefused,
	}
	if c := s.Certificate; c != nil {
		m.Certificate = &pb.Certificate{Setting: c.Setting, Ends: c.Ends.Unix(), Urgent: c.Urgent}
	}
	for i, member := range s.Members {
		m.Members[i] = &pb.Member{
			Id:         string(member.ID),
			Peer:       member.Peer,
			Gossip:     member.Gossip,
			Partitions: int64(member.Partitions),
			Self:       member.Self,
			Role:       string(member.Role),
			Policy:     member.Policy,
			Refusal:    member.Refusal,
		}
	}
	return m
}
