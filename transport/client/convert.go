package client

import (
	"time"

	"github.com/noriahq/noria/bucket"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// This file converts requests and decisions to and from protobuf. OnLost is the fallback rule
// during an outage, and ColdStart is how full a bucket starts if a failover lost it. Undecided
// marks a rejection that says nothing about the limit.

// checkOf converts r, leaving validation to the node.
func checkOf(r *bucket.Request) *pb.CheckRequest {
	l := &r.Limit
	m := &pb.CheckRequest{
		Key: r.Key,
		LimitSpec: &pb.LimitSpec{
			Tokens: l.Tokens, PerNs: int64(l.Per), Burst: l.Burst, Queue: l.Queue, Window: windowOf(l.Window), Zone: l.Zone,
		},
		Cost:       new(r.Cost),
		Id:         r.ID,
		Durability: durabilityOf(r.Durability),
		OnLost:     onLostOf(r.OnLost),
		ColdStart:  coldStartOf(r.ColdStart),
		ReserveNs:  int64(r.Reserve),
	}
	if l.KeepsHistory() { // LimitSpec has no ban or sliding window
		m.Limit, m.LimitSpec = l.String(), nil
	}
	if r.HasMaxDelay {
		m.MaxDelayNs = new(int64(r.MaxDelay))
	}
	return m
}

// unknown is an enum value that nodes reject.
const unknown = 1 << 20

// windowOf returns the number of w, which is the same in both packages.
func windowOf(w bucket.Window) pb.Window {
	if !w.IsAsked() {
		return unknown
	}
	return pb.Window(w)
}

func durabilityOf(d bucket.Durability) pb.Durability {
	switch d {
	case 0:
		return pb.Durability_DURABILITY_UNSPECIFIED
	case bucket.Async:
		return pb.Durability_DURABILITY_ASYNC
	case bucket.Sync:
		return pb.Durability_DURABILITY_SYNC
	case bucket.Ephemeral:
		return pb.Durability_DURABILITY_NONE
	}
	return unknown
}

func onLostOf(o bucket.OnLost) pb.OnLost {
	switch o {
	case bucket.Share:
		return pb.OnLost_ON_LOST_SHARE
	case bucket.Deny:
		return pb.OnLost_ON_LOST_DENY
	case bucket.Allow:
		return pb.OnLost_ON_LOST_ALLOW
	}
	return unknown
}

func coldStartOf(c bucket.ColdStart) pb.ColdStart {
	switch c {
	case 0:
		return pb.ColdStart_COLD_START_UNSPECIFIED
	case bucket.Full:
		return pb.ColdStart_COLD_START_FULL
	case bucket.Empty:
		return pb.ColdStart_COLD_START_EMPTY
	}
	return unknown
}

func outcomeOf(o bucket.Outcome) pb.Outcome {
	switch o {
	case bucket.NoOutcome:
		return pb.Outcome_OUTCOME_UNSPECIFIED
	case bucket.Counted:
		return pb.Outcome_OUTCOME_COUNTED
	case bucket.Cleared:
		return pb.Outcome_OUTCOME_CLEARED
	}
	return unknown
}

func decisionOf(m *pb.CheckResponse) bucket.Decision {
	d := bucket.Decision{
		Allowed:    m.GetAllowed(),
		Remaining:  m.GetRemaining(),
		RetryAfter: durationOf(m.GetRetryAfterNs()),
		ResetAfter: durationOf(m.GetResetAfterNs()),
		Delay:      durationOf(m.GetDelayNs()),
		Node:       m.GetNode(),
		Undecided:  m.GetUndecided(),
		TooLate:    m.GetTooLate(),
		Banned:     m.GetBanned(),
		Reserved:   m.GetReserved(),
	}
	switch m.GetSource() {
	case pb.Source_SOURCE_LEASE:
		d.Source = bucket.FromLease
	case pb.Source_SOURCE_DENIAL:
		d.Source = bucket.FromDenial
	case pb.Source_SOURCE_DEGRADED:
		d.Source, d.Degraded = bucket.FromDegraded, true
	default:
		d.Source = bucket.FromHolder
	}
	return d
}

// durationOf converts nanoseconds; -1 means bucket.Never.
func durationOf(ns int64) time.Duration {
	if ns < 0 {
		return bucket.Never
	}
	return time.Duration(ns)
}
