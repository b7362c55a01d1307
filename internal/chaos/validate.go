package chaos

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/nearest"
)

// This file validates a Plan: a run's cluster, load and scheduled faults (steps). Step.Do describes
// the faults, such as cut (a network partition) and hang-up (clients disconnect and retry).

// Limits of a plan.
const (
	MaxNodes    = 20
	MaxClients  = 64
	MaxKeys     = 200_000
	MaxRate     = 50_000
	MaxDuration = 24 * time.Hour
	MaxRequests = 10_000_000 // in total; about 50 bytes of memory each
	MaxSteps    = 1000

	maxHangUp = time.Minute      // maximum of Step.For in a hang-up step
	maxStall  = time.Second      // maximum of Step.Stall
	maxAfter  = 10 * time.Second // maximum of Step.After
)

type fieldError struct {
	field string // YAML path, such as steps[2].node
	err   error
}

// Check validates p and returns all errors. cuts says whether the network supports partitions,
// delay and packet loss.
func (p Plan) Check(cuts bool) error {
	var all []error
	for _, f := range p.validate(cuts) {
		all = append(all, fmt.Errorf("%s: %w", f.field, f.err))
	}
	return errors.Join(all...)
}

func (p Plan) validate(cuts bool) []fieldError {
	var all []fieldError
	add := func(field, format string, args ...any) {
		all = append(all, fieldError{field, fmt.Errorf(format, args...)})
	}
	p.checkSizes(add)
	if (p.Delay != 0 || p.Loss != 0) && !cuts {
		add(either(p.Delay != 0, "delay", "loss"), "%s", needsNetworks)
	}
	if p.Surge != nil {
		p.Surge.check(p, add)
		return all
	}
	if len(p.Limits) == 0 || len(p.Limits) > 100 {
		add("limits", "%d limits, expected 1 to 100, such as\n  - limit: 10/s burst 20", len(p.Limits))
	}
	hot, others := 0.0, 0
	for i, l := range p.Limits {
		hot += max(l.Hot, 0)
		if l.Hot == 0 {
			others++
		}
		if size := p.groupSize(l.Group); l.Group != "" && size > maxGroup {
			add(fmt.Sprintf("limits[%d].group", i), "%q has %d limits, expected at most %d", truncate(l.Group), size, maxGroup)
		}
		if l.Reserve && !p.canReserve(l) {
			add(fmt.Sprintf("limits[%d].reserve", i),
				"requires this limit and all others in its group to be budgets: use a quota with durability: sync, and state: true in the plan")
		}
		for field, err := range l.validate(p.Duration) {
			add(fmt.Sprintf("limits[%d].%s", i, field), "%w", err)
		}
	}
	switch {
	case hot >= 1 || math.IsNaN(hot):
		add("limits", "hot shares add up to %v, expected less than 1", hot)
	case hot > 0 && others == 0:
		add("limits", "every limit sets hot: add one without hot for the remaining keys")
	}
	if len(p.Steps) > MaxSteps {
		add("steps", "%d steps, expected at most %d", len(p.Steps), MaxSteps)
		return all
	}
	shaped := len(all)
	for i, s := range p.Steps {
		if field, err := s.validate(p, cuts); err != nil {
			add(fmt.Sprintf("steps[%d].%s", i, field), "%w", err)
		}
	}
	if len(all) > shaped {
		return all // after an invalid step, the set of running nodes is unknown
	}
	return append(all, p.dryRun()...)
}

const needsNetworks = "network faults are not possible on loopback: each node needs its own network namespace (--netns)"

func either[T any](ok bool, a, b T) T {
	if ok {
		return a
	}
	return b
}

func (p Plan) checkSizes(add func(field, format string, args ...any)) {
	for _, n := range []struct {
		field     string
		got, most int
	}{
		{"nodes", p.Nodes, MaxNodes},
		{"clients", p.Clients, MaxClients},
		{"keys", p.Keys, MaxKeys},
		{"rate", p.Rate, MaxRate},
	} {
		if n.got < 1 || n.got > n.most {
			add(n.field, "is %d, expected 1 to %d", n.got, n.most)
		}
	}
	for _, d := range []struct {
		field            string
		got, least, most time.Duration
	}{
		{"duration", p.Duration, time.Second, MaxDuration},
		{"timeout", p.Timeout, 10 * time.Millisecond, time.Minute},
		{"peer_wait", p.PeerWait, time.Millisecond, time.Minute},
		{"detection", p.Detection, 100 * time.Millisecond, time.Minute},
		{"delay", p.Delay, 0, 10 * time.Second},
	} {
		if d.got < d.least || d.got > d.most {
			add(d.field, "is %v, expected a duration from %v to %v, such as 10s", d.got, d.least, d.most)
		}
	}
	if most := MaxNodes - max(p.Nodes, 1); p.Gateways < 0 || p.Gateways > max(most, 0) {
		add("gateways", "is %d, expected 0 to %d: at most %d nodes in total", p.Gateways, max(most, 0), MaxNodes)
	}
	if p.Timeout <= p.PeerWait {
		add("timeout", "is %v, but must exceed peer_wait (%v) so that nodes can respond before the deadline", p.Timeout, p.PeerWait)
	}
	if p.Loss < 0 || p.Loss > 50 || math.IsNaN(p.Loss) {
		add("loss", "is %v, expected a percentage from 0 to 50", p.Loss)
	}
	if requests := float64(p.Rate) * p.Duration.Seconds(); requests > MaxRequests {
		add("rate", "%d per second for %v is %.0f requests, expected at most %d: lower the rate or shorten the duration",
			p.Rate, p.Duration, requests, MaxRequests)
	}
}

// validate returns l's errors by field, for a run of the given duration.
func (l Limit) validate(run time.Duration) map[string]error {
	wrong := map[string]error{}
	for field, f := range map[string]struct {
		got   string
		known []string
	}{
		"durability": {l.Durability, []string{"none", "async", "sync"}},
		"on_lost":    {l.OnLost, []string{"share", "deny", "allow"}},
		"cold_start": {l.ColdStart, []string{"full", "empty"}},
	} {
		if f.got != "" && !slices.Contains(f.known, f.got) {
			wrong[field] = fmt.Errorf("is %q, expected %s%s", truncate(f.got), orList(f.known), didYouMean(f.got, f.known))
		}
	}
	if l.Hot < 0 || l.Hot >= 1 || math.IsNaN(l.Hot) {
		wrong["hot"] = fmt.Errorf("is %v, expected a share of all requests: 0 or more, and less than 1", l.Hot)
	}
	if l.Weight < 0 || l.Weight > 1000 {
		wrong["weight"] = fmt.Errorf("is %d, expected 1 to 1000", l.Weight)
	}
	parsed, err := bucket.ParseLimit(l.Limit)
	if err != nil {
		wrong["limit"] = err
		return wrong
	}
	if l.Cost < 0 || l.Cost > parsed.Burst {
		wrong["cost"] = fmt.Errorf("is %d, expected 1 to the burst, %d", l.Cost, parsed.Burst)
	}
	switch per := max(1, float64(parsed.Per)); {
	case parsed.HasBan() && (parsed.Ban.First < minBan || l.Group+l.Durability+l.OnLost+l.ColdStart != "" || l.Reserve):
		wrong["limit"] = fmt.Errorf("%q has a ban, which the checker models only if it lasts at least a day and has the default settings: "+
			"remove the ban, also in a service under test", l.Limit)
	case parsed.Window == bucket.Sliding: // needs neither a node's clock nor a product of tokens and time
	case parsed.Window != bucket.None && !isLongWindow(parsed):
		wrong["limit"] = fmt.Errorf("%q is a window, which depends on a node clock that the checker cannot see: use a steady rate, a sliding window, or a quota that never refills or lasts at least a day",
			l.Limit)
	case float64(parsed.Tokens)*float64(run) > math.MaxInt64/8, float64(parsed.Burst)*per > math.MaxInt64/64:
		wrong["limit"] = fmt.Errorf("%q is too large for the checker: use fewer tokens or a shorter period", l.Limit)
	}
	return wrong
}

func stepKinds() []string {
	return []string{Join, Leave, Kill, Restart, Pause, Throttle, Cut, Heal, Flap, Rolling, Deploy, HangUp, KillAll, FillDisk, LoseDisk}
}

// nodeNamePattern keeps names short enough for a network namespace.
var nodeNamePattern = regexp.MustCompile(`^[a-z][a-z0-9-]{0,15}$`)

// validate returns the first invalid field of s, ignoring other steps.
func (s Step) validate(p Plan, cuts bool) (field string, err error) {
	if !slices.Contains(stepKinds(), s.Do) {
		return "do", fmt.Errorf("is %q, expected %s%s", truncate(s.Do), orList(stepKinds()), didYouMean(s.Do, stepKinds()))
	}
	if s.At < 0 || s.At > p.Duration || s.At != 0 && s.At < time.Millisecond {
		return "at", fmt.Errorf("is %v, expected a time from 0s to the plan's duration (%v), such as 5s", s.At, p.Duration)
	}
	cutting := s.Do == Cut || s.Do == Flap
	if (cutting || s.Do == Heal) && !cuts {
		return "do", errors.New(needsNetworks)
	}
	switch wantsNode := !slices.Contains([]string{Join, Heal, Rolling, Deploy, HangUp, KillAll}, s.Do); {
	case s.Node != "" && !nodeNamePattern.MatchString(s.Node):
		return "node", fmt.Errorf("is %q, expected 1 to 16 lowercase letters, digits and hyphens, such as b", truncate(s.Node))
	case s.Node != "" && s.HolderOf != "":
		return "holder-of", errors.New("cannot be combined with node: set only one")
	case wantsNode && s.Node == "" && s.HolderOf == "":
		return "do", fmt.Errorf("%s needs a node: set node: NAME, node: any or holder-of: KEY", s.Do)
	case !wantsNode && s.HolderOf != "", !wantsNode && s.Do != Join && s.Node != "", s.Do == Join && s.Node == Any:
		return "do", fmt.Errorf("%s does not accept %s", s.Do, either(s.HolderOf != "", "holder-of", "node "+truncate(s.Node)))
	case s.HolderOf != "" && !p.hasKey(s.HolderOf):
		return "holder-of", fmt.Errorf("is %q, expected a key from k0 to k%d", truncate(s.HolderOf), p.Keys-1)
	}
	if err := s.checkPauses(); err != nil {
		return "pauses", err
	}
	return s.checkOptions(p, cutting)
}

func (s Step) checkPauses() error {
	switch {
	case s.Pauses == "":
	case s.Do != Join && s.Do != Leave:
		return fmt.Errorf("%s does not accept this field, only join and leave do", s.Do)
	case len(s.Kills) > 0:
		return errors.New("cannot be combined with kills: set only one")
	case !nodeNamePattern.MatchString(s.Pauses), s.Pauses != Any && s.Pauses == s.Node:
		return fmt.Errorf("is %q, expected the name of another node, such as b, or any", truncate(s.Pauses))
	}
	return nil
}

func (s Step) checkOptions(p Plan, cutting bool) (field string, err error) {
	lasts := s.Do == Pause || s.Do == Throttle || s.Do == Flap || s.Do == HangUp || s.Do == FillDisk || s.Pauses != ""
	switch {
	case s.Do == HangUp && s.For > maxHangUp:
		return "for", fmt.Errorf("is %v, expected at most %v, because every check in that period is recorded", s.For, maxHangUp)
	case lasts && (s.For < time.Millisecond || s.At+s.For > p.Duration):
		return "for", fmt.Errorf("is %v, expected the duration of the %s, such as 2s, ending within the plan's %v",
			s.For, either(s.Pauses == "", s.Do, Pause), p.Duration)
	case !lasts && s.For != 0:
		return "for", fmt.Errorf("%s does not accept this field", s.Do)
	case s.Do == Flap && (s.Every < 100*time.Millisecond || s.Every > s.For):
		return "every", fmt.Errorf("is %v, expected a flap interval from 100ms to the step's duration (%v)", s.Every, s.For)
	case s.Do != Flap && s.Do != Throttle && s.Do != KillAll && s.Every != 0:
		return "every", fmt.Errorf("%s does not accept this field", s.Do)
	case s.Do != Restart && s.Do != KillAll && !cutting && s.How != "":
		return "how", fmt.Errorf("%s does not accept this field", s.Do)
	case s.Do == Restart && !slices.Contains([]string{"", Kill, Leave}, s.How):
		return "how", fmt.Errorf("is %q, expected kill or leave", truncate(s.How))
	case !cutting && len(s.With) > 0:
		return "with", fmt.Errorf("%s does not accept this field", s.Do)
	case !cutting && (len(s.To) > 0 || s.OneWay):
		return either(s.OneWay, "one_way", "to"), fmt.Errorf("%s does not accept %s", s.Do, either(s.OneWay, "one_way", "to"))
	case slices.Contains(s.To, s.Node):
		return "to", fmt.Errorf("includes %s, the step's own node: a node cannot be cut off from itself", s.Node)
	}
	if i := slices.IndexFunc(s.With, func(n string) bool { return slices.Contains(s.To, n) }); i >= 0 {
		return "with", fmt.Errorf("includes %s, which is also in \"to\": a node cannot be on both sides of a network partition",
			truncate(s.With[i]))
	}
	if field, err := s.checkRule(cutting); err != nil {
		return field, err
	}
	if field, err := s.checkStall(); err != nil {
		return field, err
	}
	if field, err := s.checkDisks(p); err != nil {
		return field, err
	}
	return s.checkKills()
}

func (s Step) checkRule(cutting bool) (field string, err error) {
	switch {
	case !cutting && s.Ports != "":
		return "ports", fmt.Errorf("%s does not accept this field, only cut and flap do", s.Do)
	case !cutting:
	case !slices.Contains([]string{"", Drop, Reject}, s.How):
		return "how", fmt.Errorf("is %q, expected drop or reject", truncate(s.How))
	case !slices.Contains([]string{"", AllPorts, PeerPort}, s.Ports):
		return "ports", fmt.Errorf("is %q, expected all or peer", truncate(s.Ports))
	case s.OneWay && s.rule() != Rule{}:
		return "one_way", errors.New("cannot be combined with how: reject or ports: peer")
	}
	return "", nil
}

// checkCapabilities returns an error if p needs a capability that the cluster lacks.
func (p Plan) checkCapabilities(fleet Fleet) error {
	if _, ok := fleet.(Saver); p.State && !ok {
		return errors.New("state: this cluster's nodes have no disks")
	}
	for i, s := range p.Steps {
		if _, ok := fleet.(Firewall); !ok && s.rule() != (Rule{}) {
			return fmt.Errorf("steps[%d]: this cluster has no firewall: remove how and ports", i)
		}
		if _, ok := fleet.(DiskFiller); !ok && s.Do == FillDisk {
			return fmt.Errorf("steps[%d]: this cluster cannot fill its disks: remove the step, or run noria chaos on Linux", i)
		}
	}
	return nil
}

func (s Step) checkDisks(p Plan) (field string, err error) {
	switch {
	case s.Do != KillAll && s.LoseDisk != "":
		return "lose_disk", fmt.Errorf("%s does not accept this field, only kill-all does", s.Do)
	case !isDiskFault(s.Do) && s.Do != FillDisk:
	case !p.State:
		return "do", fmt.Errorf("%s needs nodes with disks: set state: true in the plan", s.Do)
	case p.isGateway(s.Node), p.isGateway(s.LoseDisk):
		return either(s.Do == KillAll, "lose_disk", "node"), errors.New("is a gateway, which has no disk")
	case s.Do != KillAll:
	case !slices.Contains([]string{"", Together, InOrder}, s.How):
		return "how", fmt.Errorf("is %q, expected together or in-order", truncate(s.How))
	case s.Every != 0 && s.How != InOrder:
		return "every", errors.New("needs how: in-order")
	case s.Every < 0 || s.Every > maxAfter:
		return "every", fmt.Errorf("is %v, expected an interval between node starts of up to %v", s.Every, maxAfter)
	case s.LoseDisk != "" && !nodeNamePattern.MatchString(s.LoseDisk):
		return "lose_disk", fmt.Errorf("is %q, expected the name of a node, such as b, or any", truncate(s.LoseDisk))
	}
	return "", nil
}

func (s Step) checkStall() (field string, err error) {
	switch every := cmp.Or(s.Every, defaultThrottlePeriod); {
	case s.Do != Throttle && s.Stall != 0:
		return "stall", fmt.Errorf("%s does not accept this field", s.Do)
	case s.Do != Throttle:
	case every < 10*time.Millisecond || every > time.Minute:
		return "every", fmt.Errorf("is %v, expected a stall interval from 10ms to 1m", every)
	case s.Stall < time.Millisecond || s.Stall > maxStall || s.Stall >= every:
		return "stall", fmt.Errorf("is %v, expected the stall time per %v, such as 100ms, and at most %v", s.Stall, every, maxStall)
	}
	return "", nil
}

func (s Step) checkKills() (field string, err error) {
	switch {
	case len(s.Kills) == 0 && s.After != 0:
		return "after", errors.New("needs kills, the list of nodes to kill at that time")
	case len(s.Kills) == 0:
		return "", nil
	case s.Do != Leave && s.Do != Kill && s.Do != Pause:
		return "kills", fmt.Errorf("%s does not accept this field, only leave, kill and pause do", s.Do)
	case s.After < 0 || s.After > maxAfter && s.After > s.For:
		return "after", fmt.Errorf("is %v, expected a duration up to %v, or up to the length of a pause", s.After, maxAfter)
	}
	for i, n := range s.Kills {
		switch {
		case !nodeNamePattern.MatchString(n):
			return "kills", fmt.Errorf("includes %q, expected a node name, such as b, or any", truncate(n))
		case n != Any && (n == s.Node || slices.Contains(s.Kills[:i], n)):
			return "kills", fmt.Errorf("includes %s, which this step already names", n)
		}
	}
	return "", nil
}

func (p Plan) hasKey(k string) bool {
	var n int
	_, err := fmt.Sscanf(k, "k%d", &n)
	return err == nil && n >= 0 && n < p.Keys && k == keyName(n)
}

func keyName(i int) string { return fmt.Sprintf("k%d", i) }

func didYouMean(word string, known []string) string {
	if near := nearest.To(word, known, 3); near != "" {
		return fmt.Sprintf(", did you mean %s?", near)
	}
	return ""
}

// orList formats words as a choice: a, b or c.
func orList(words []string) string {
	last := len(words) - 1
	return strings.Join(words[:last], ", ") + " or " + words[last]
}

func truncate(s string) string {
	if len(s) > 40 {
		return strings.ToValidUTF8(s[:40], "") + "..."
	}
	return s
}
