package settings

import (
	"fmt"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/policy"
)

const (
	flagState = "state"
	stateOff  = "off"
)

// persistence configures saving buckets to disk.
type persistence struct {
	choice string // a directory, stateOff, or "" if the operator has not chosen
	Every  time.Duration
	sync   string

	// IsOptional accepts any policy without a choice.
	IsOptional bool
}

func addState(in cli.Section, s *persistence) {
	in.Path(flagState, "dir",
		"`DIR` for persisting buckets and API keys across a full-cluster restart, one per node, or off; "+
			"required if the policy has API keys, a budget, or a quota of a day or more", &s.choice)
	in.Add("state-every", "every", "`TIME` between snapshots; each compacts the journal (write-ahead log)",
		cli.Of(&s.Every, "duration", "10s", cli.Duration(100*time.Millisecond, time.Hour)))
	in.Add("state-sync", "sync", "`WHEN` to fsync the journal: second (every second) or always (before each response with sync durability)",
		cli.Of(&s.sync, "word", "second", cli.Choice("second", "always")))
}

// Dir returns the state directory, or "".
func (s *persistence) Dir() string {
	if s.choice == stateOff {
		return ""
	}
	return s.choice
}

// resolveState returns --state for a file's state.dir, given as written and as a resolved path.
func resolveState(written, resolved string) string {
	switch {
	case written == stateOff:
		return stateOff
	case resolved == stateOff: // a directory of that name
		return "./" + stateOff
	}
	return resolved
}

// checkStateChosen requires --state if a restart would lose something that does not soon recover.
// No default is safe: a node with a directory keeps its vote after a crash, so throwaway disks
// would cost the quorum.
func (s *Settings) checkStateChosen(p *policy.Policy) error {
	if s.State.choice != "" || s.State.IsOptional || s.EnvoyCompat != nil || s.Role == cluster.RoleGateway {
		return nil
	}
	loss := lossAtRestart(p)
	if loss == "" {
		return nil
	}
	return cli.Usagef("--state is not set, so a full-cluster restart would %s: "+
		"start the node with --state DIR on a disk that outlives it, or with --state off to accept that "+
		"(in the Helm chart, set state.enabled to true or false)", loss)
}

// lossAtRestart describes the first thing in p that needs saving, or returns "". Shadow limits
// count, because their spend is reported, and still applies once they are enforced.
func lossAtRestart(p *policy.Policy) string {
	if p.Identities.Keys != nil {
		return "lose the API keys issued under identities.keys, and restore revoked ones"
	}
	for _, l := range p.Limits {
		if l.Unit == policy.USD {
			return "reset the budget of limit " + l.Name
		}
		for _, tier := range append(l.Tiers(), "") {
			if amount, _ := l.AmountFor(tier); isLongQuota(amount) {
				return fmt.Sprintf("reset limit %s (%s)", l.Name, amount)
			}
		}
	}
	return ""
}

// isLongQuota reports whether l is a quota that resets daily, less often or never.
func isLongQuota(l bucket.Limit) bool {
	switch l.Window {
	case bucket.Day, bucket.Week, bucket.Month, bucket.Year:
		return true
	case bucket.None:
		return l.Tokens == 0 && l.Burst > 0 // an unlimited tier has neither
	default:
		return false
	}
}

// SyncsAlways reports whether responses wait for fsync.
func (s *persistence) SyncsAlways() bool { return s.sync == "always" }

// Check returns an error if a node with the given role cannot save.
func (s *persistence) Check(role cluster.Role) error {
	if s.Dir() != "" && role == cluster.RoleGateway {
		return cli.Usagef("--state is %s, but a node with --role gateway holds no keys to persist: remove one of the two flags", s.Dir())
	}
	return nil
}
