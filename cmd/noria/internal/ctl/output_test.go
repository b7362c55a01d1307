package ctl

import (
	"io"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/clitest"
	"github.com/noriahq/noria/internal/admin/clusteradmin"
	"github.com/noriahq/noria/transport/noriapb"
)

func TestGoldenOutputs(t *testing.T) {
	goldenCheck := func(checks []*noriapb.CheckRequest, a *noriapb.CheckAllResponse) func(name string) {
		return func(name string) { clitest.GoldenOutput(t, name, checkJSON(checks, a), checkText(false, checks, a)) }
	}
	goldenCheck(sampleCheck(true))("check-allowed")
	goldenCheck(sampleCheck(false))("check-denied")
	goldenCheck(sampleCheckAll())("check-all")
	clitest.GoldenOutput(t, "status", sampleStatus(), statusText(false, sampleStatus()))
	clitest.GoldenOutput(t, "ring", sampleRing(false), func(w io.Writer) { ringText(sampleRing(false), w) })
	clitest.GoldenOutput(t, "ring-keys", sampleRing(true), func(w io.Writer) { ringText(sampleRing(true), w) })
}

func sampleCheck(allowed bool) ([]*noriapb.CheckRequest, *noriapb.CheckAllResponse) {
	one := &noriapb.CheckResponse{Allowed: allowed, Node: "a", Source: noriapb.Source_SOURCE_HOLDER, ResetAfterNs: int64(90 * time.Second)}
	all := &noriapb.CheckAllResponse{Allowed: allowed, Checks: []*noriapb.CheckResponse{one}}
	if allowed {
		one.Remaining, one.DelayNs, all.DelayNs = 1_999, 1_500_000, 1_500_000
	} else {
		one.RetryAfterNs, all.RetryAfterNs, all.DeniedBy = int64(1234567*time.Microsecond), int64(1234567*time.Microsecond), "user:42"
	}
	return []*noriapb.CheckRequest{{Key: "user:42", Limit: "100/s burst 2000"}}, all
}

func sampleCheckAll() ([]*noriapb.CheckRequest, *noriapb.CheckAllResponse) {
	return []*noriapb.CheckRequest{{Key: "user:42", Limit: "100/s"}, {Key: "global", Limit: "quota 10"}}, &noriapb.CheckAllResponse{
		DeniedBy: "global", RetryAfterNs: -1,
		Checks: []*noriapb.CheckResponse{
			{Allowed: true, Remaining: 99, Node: "a", Source: noriapb.Source_SOURCE_LEASE},
			{RetryAfterNs: -1, ResetAfterNs: -1, Node: "b", Source: noriapb.Source_SOURCE_DENIAL},
		},
	}
}

func sampleStatus() cluster.Status {
	return cluster.Status{
		Node: "a", Role: cluster.RoleHolder, Ready: true, Label: "noria", Epoch: "00ff", Ring: "v1", Partitions: 8_000,
		Keys: 1_234_567, Evicted: 1, Degraded: 2,
		Policy: "00000000000000f0", Policies: 2, Reservations: 12,
		Uptime: 26*time.Hour + 3*time.Minute, Members: []cluster.MemberStatus{
			{
				ID: "a", Role: cluster.RoleHolder, Peer: "10.0.0.1:7947", Gossip: "10.0.0.1:7946", Partitions: 8_000,
				Policy: "00000000000000f0", Self: true,
			},
			{ID: "b", Role: cluster.RoleHolder, Peer: "10.0.0.2:7947", Gossip: "10.0.0.2:7946", Partitions: 8_384},
			{ID: "g", Role: cluster.RoleGateway, Peer: "10.0.0.3:7947", Gossip: "10.0.0.3:7946"},
		},
	}
}

func sampleRing(keys bool) clusteradmin.RingAnswer {
	a := clusteradmin.RingAnswer{
		Node: "a", Epoch: "00ff", Ring: "v1", Members: []clusteradmin.Share{{ID: "a", Partitions: 8_000}, {ID: "b", Partitions: 8_384}},
	}
	if keys {
		a.Keys = []clusteradmin.Place{
			{Key: "user:42", Partition: 77, Target: "a", Holder: "b", Heir: "b", Term: 3},
			{Key: "x", Partition: 16_383, Target: "b", Holder: "b", Heir: "", Term: 1},
		}
	}
	return a
}
