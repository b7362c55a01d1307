package console

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// Sentence describes ev in words, without its time. It names callers only if ev has a Change or a Threshold.
func Sentence(ev cluster.Event) string {
	node, who := memberName(ev.Node), memberName(ev.Member)
	parts := formatPartitions(ev.Partitions)
	switch ev.Kind {
	case cluster.EventJoined:
		return who + " joined" + memberCount(ev.Members)
	case cluster.EventBack:
		return who + " is back" + memberCount(ev.Members)
	case cluster.EventDraining:
		return who + " is leaving and handing off its partitions"
	case cluster.EventLeft:
		return who + " left" + memberCount(ev.Members)
	case cluster.EventDead:
		return who + " disappeared without leaving" + memberCount(ev.Members)
	case cluster.EventPolicy:
		if ev.Policy == "" {
			return who + " stopped using a policy"
		}
		return who + " uses policy " + ev.Policy
	case cluster.EventTakenIn:
		return node + " received " + parts + " from " + who
	case cluster.EventHandedOver:
		return node + " handed " + parts + " to " + who
	case cluster.EventPromoted:
		return node + " promoted its replicas of " + parts + " whose holder is gone"
	case cluster.EventCold:
		return node + " took over " + parts + " whose holder is gone, without a replica"
	case cluster.EventFounded:
		return node + " initialized " + parts + " with no previous holder"
	case cluster.EventGivenUp:
		if ev.Member == "" {
			return node + " gave up " + parts + " that another member holds with a higher term"
		}
		return node + " gave up " + parts + ": " + who + " holds them with a higher term"
	case cluster.EventFenced:
		return node + " stopped deciding on " + parts + ": quorum lost"
	case cluster.EventSilenced:
		return node + " stopped deciding: quorum lost"
	case cluster.EventHeard:
		return node + " resumed deciding"
	case cluster.EventAmended:
		if ev.Change == nil {
			return "an admin made a change on " + node + moreChanges(ev.More)
		}
		return describeChange(ev.Change) + moreChanges(ev.More)
	case cluster.EventThreshold:
		return describeThreshold(ev.Threshold)
	}
	return node + ": " + string(ev.Kind)
}

// describeChange formats an audit record from the ledger, the replicated overrides and API keys.
func describeChange(r *ledger.Record) string {
	text := r.Who + ": " + strings.TrimSpace(r.Action+" "+r.Limit) + " for " + cmp.Or(r.For, "all callers")
	if r.After != "" {
		text += ", " + r.After
	}
	if r.Why != "" {
		text += ", because " + strconv.Quote(r.Why)
	}
	return text
}

func describeThreshold(t *telemetry.Threshold) string {
	if t == nil {
		return "a budget has reached a threshold"
	}
	text := fmt.Sprintf("%s for %s reached %d%%: %s of %s %s spent",
		t.Limit, cmp.Or(keyparts.Join(t.Key), "all callers"), t.Percent, t.Spent, t.Budget, t.Unit)
	if t.Refused {
		text += ", with too little left for a request"
	}
	return text
}

func moreChanges(n int) string {
	if n == 0 {
		return ""
	}
	return " (and " + strconv.Itoa(n) + " more)"
}

func memberName(m ring.Member) string {
	if m == "" {
		return "nobody"
	}
	return string(m)
}

func memberCount(members int) string {
	switch members {
	case 0:
		return ""
	case 1:
		return ", 1 member now"
	}
	return ", " + strconv.Itoa(members) + " members now"
}

func formatPartitions(n int) string {
	if n == 1 {
		return "1 partition"
	}
	s := strconv.Itoa(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s + " partitions"
}
