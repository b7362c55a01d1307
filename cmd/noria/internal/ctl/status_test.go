package ctl

import (
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admin/console"
)

// The missing quorum comes first, its fix appears once, and no figure contradicts it.
func TestStatusLeadsWithMissingQuorum(t *testing.T) {
	s := cluster.Status{
		Node: "gw1", Role: cluster.RoleHolder, Ready: true, Label: "api", Uptime: time.Hour, Outage: time.Minute, Holders: 3,
		Members: []cluster.MemberStatus{{ID: "gw1", Role: cluster.RoleHolder, Partitions: 16_384, Self: true}},
	}
	problem, fix := s.DiagnoseOutage()
	s.Warnings = []string{"holders are missing: [gw2 gw3]; " + fix}
	var out strings.Builder
	statusText(false, s)(&out)
	clusterText(&console.State{Ready: true, Partitions: 16_384, Unheld: 16_384, Outage: &console.Outage{}})(&out)
	got := out.String()
	want := `gw1 has no quorum in "api" (ready, up 1h)` + "\ndegraded: " + problem + "\n  fix: " + fix + "\nholders are missing: [gw2 gw3]\n"
	if !strings.HasPrefix(got, want) || !strings.Contains(got, "\nno quorum: 0") ||
		strings.Contains(got, "one of 1") || strings.Contains(got, "16,384") {
		t.Errorf("the output is\n%s\nwant no member or partition count, and first\n%s", got, want)
	}
}
