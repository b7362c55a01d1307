package ctl

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/clusteradmin"
)

func TestMembersText(t *testing.T) {
	var b bytes.Buffer
	now := time.Now()
	membersText(cli.Colorizer(false), clusteradmin.MembersAnswer{Members: []cluster.Presence{
		{
			ID: "a", Role: cluster.RoleHolder, Peer: "10.0.0.1:7947", Gossip: "10.0.0.1:7946",
			State: cluster.PresenceAlive, Since: now, Self: true,
		},
		{ID: "b c", State: cluster.PresenceMissing, Since: now.Add(-time.Minute)},
	}})(&b)
	for _, want := range []string{"(this node)", "1 of 2 members are missing", "noria members forget 'b c'\n"} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("the list is\n%swant %q in it", b.String(), want)
		}
	}
}

func TestConfirmed(t *testing.T) {
	for in, want := range map[string]bool{"yes\n": true, " YES \r\n": true, "yes": true, "": false, "y\n": false, "no\nyes\n": false} {
		p := &cli.Process{Stdin: strings.NewReader(in), Stderr: &bytes.Buffer{}}
		if got := confirmed(p, "?"); got != want {
			t.Errorf("%q is taken for %v, want %v", in, got, want)
		}
	}
}

// Losing 4 of 11 members breaks quorum if they are 4 of 7 holders.
func TestMissingHoldersAreCounted(t *testing.T) {
	members := make([]cluster.Presence, 11)
	for i := range members {
		members[i] = cluster.Presence{Role: cluster.RoleHolder, State: cluster.PresenceAlive}
		if i < 4 {
			members[i].State = cluster.PresenceMissing
		} else if i >= 7 {
			members[i].Role = cluster.RoleGateway
		}
	}
	if got := missingText(members); !strings.Contains(got, "4 of 11 members") || !strings.Contains(got, "4 of 7 holders") {
		t.Errorf("the text is %q", got)
	}
	if got, want := missingText(members[:7]), "4 of 7 members are missing but still counted."; got != want {
		t.Errorf("without gateways the text is %q, want %q", got, want)
	}
}

func TestStatusWithoutQuorum(t *testing.T) {
	for expected, s := range map[string]cluster.Status{
		`not ready, not a member of "noria"`: {Label: "noria"},
		"returned without its disk":          {Outage: 1, State: &cluster.StateStatus{}, Members: make([]cluster.MemberStatus, 2)},
	} {
		var b strings.Builder
		statusText(false, s)(&b)
		if !strings.Contains(b.String(), expected) {
			t.Errorf("expected %q in %s", expected, &b)
		}
	}
}
