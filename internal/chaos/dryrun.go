package chaos

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A plan is a run's configuration, and its steps are scheduled faults. A cut is a network
// partition, and a flap repeatedly starts and heals one.

// A planState tracks the running nodes during a dry run of a plan.
type planState struct {
	plan   Plan
	up     []string
	paused map[string]time.Duration // end of each pause
	lost   int                      // stopped nodes whose names are chosen at run time
	flaps  time.Duration            // end of the last flap
	full   time.Duration            // end of the last fill-disk
	isCut  bool                     // a network partition is active
}

// dryRun finds the steps that earlier steps make impossible.
func (p Plan) dryRun() []fieldError {
	c := &planState{plan: p, paused: map[string]time.Duration{}}
	for i := range min(p.Nodes, MaxNodes) {
		c.up = append(c.up, nodeName(i))
	}
	c.up = append(c.up, p.GatewayNames()...)
	var all []fieldError
	for _, i := range p.order() {
		if field, err := c.apply(p.Steps[i]); err != nil {
			all = append(all, fieldError{fmt.Sprintf("steps[%d].%s", i, field), err})
		}
	}
	return all
}

// order returns the indices of p's steps in order of their times.
func (p Plan) order() []int {
	order := make([]int, len(p.Steps))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(p.Steps[a].At, p.Steps[b].At) })
	return order
}

// apply advances the state by s, or returns the field that makes s impossible.
func (c *planState) apply(s Step) (field string, err error) {
	if s.Pauses != "" {
		if _, err := c.checkNames(Step{At: s.At, Node: s.Pauses}, c.describeUp(s.At)); err != nil {
			return "pauses", err
		}
		c.paused[s.Pauses] = s.At + s.For
	}
	switch s.Do {
	case Join:
		return c.applyJoin(s)
	case HangUp:
		return "", nil
	case Heal:
		if !c.isCut {
			return "do", fmt.Errorf("no network partition to heal at %v", s.At)
		}
		c.isCut = false
		return "", nil
	}
	if field, err := c.checkFault(s); err != nil {
		return field, err
	}
	switch s.Do {
	case Pause:
		c.paused[s.Node] = s.At + s.For
	case Cut:
		c.isCut = true
	case FillDisk:
		c.full = s.At + s.For
	case Flap:
		c.flaps = s.At + s.For
	case Leave, Kill:
		c.remove(s)
	case Deploy:
		c.replaceHolders()
	}
	for _, n := range s.Kills {
		c.remove(Step{Node: n})
	}
	return "", nil
}

func (c *planState) checkFault(s Step) (field string, err error) {
	who := c.describeUp(s.At)
	if s.Do == Rolling || s.Do == Deploy || s.Do == KillAll {
		if err := c.checkAllReachable(s); err != nil {
			return "do", err
		}
		if _, err := c.checkNames(Step{Node: s.LoseDisk, At: s.At}, who); err != nil {
			return "lose_disk", err
		}
	} else if field, err := c.checkNames(s, who); err != nil {
		return field, err
	}
	gateway, left := c.plan.isGateway(s.Node), c.holders()-c.lost // each lost node may have been a holder
	if needs := len(s.Kills) + 1 + either(s.Do == Pause, 0, 1); len(s.Kills) > 0 && left < needs {
		return "kills", fmt.Errorf("%s with %d kills needs %d nodes that hold keys, so that one survives: %s",
			s.Do, len(s.Kills), needs, who)
	}
	switch {
	case !gateway && (s.Do == Leave || s.Do == Kill) && left < 2:
		return "do", fmt.Errorf("no node would be left to hold keys: %s", who)
	case !gateway && (s.Do == Rolling || s.Do == Restart || s.Do == LoseDisk || s.LoseDisk != "" || s.Do == Cut || s.Do == Flap) &&
		left < 2:
		return "do", fmt.Errorf("%s needs two nodes that hold keys, for failover: %s", s.Do, who)
	case s.At < c.full && (s.Do == FillDisk || isGraceful(s.Do) || s.How == Leave): // a node that cannot save exits with an error
		return "do", fmt.Errorf("a disk is full until %v: schedule the %s after that", c.full, s.Do)
	case (s.Do == Cut || s.Do == Flap) && (c.isCut || s.At < c.flaps):
		return "do", fmt.Errorf("another network partition is active at %v: heal it first", s.At)
	}
	return "", nil
}

func (c *planState) describeUp(at time.Duration) string {
	who := fmt.Sprintf("up at %v: %s", at, strings.Join(c.up, ", "))
	if c.lost > 0 {
		who += fmt.Sprintf(", minus %d unnamed in an earlier step", c.lost)
	}
	return who
}

func (c *planState) applyJoin(s Step) (field string, err error) {
	if left := len(c.up) - c.lost; left >= MaxNodes {
		return "do", fmt.Errorf("%d nodes are running, expected at most %d", left, MaxNodes)
	}
	joined := s.Node
	if joined == "" {
		joined = c.freeName()
	}
	if slices.Contains(c.up, joined) {
		return "node", fmt.Errorf("%s is already running at %v: use a new name, such as %s", joined, s.At, c.freeName())
	}
	c.up = append(c.up, joined)
	return "", nil
}

func (c *planState) holders() (count int) {
	for _, n := range c.up {
		if !c.plan.isGateway(n) {
			count++
		}
	}
	return count
}

func (c *planState) freeName() string {
	for i := 0; ; i++ {
		if !slices.Contains(c.up, nodeName(i)) {
			return nodeName(i)
		}
	}
}

// checkNames returns an error unless every node that s names is certain to be up.
func (c *planState) checkNames(s Step, who string) (field string, err error) {
	for _, n := range slices.Concat([]string{s.Node}, s.With, s.To, s.Kills) {
		field := either(n == s.Node, "node", either(slices.Contains(s.With, n), "with", either(slices.Contains(s.To, n), "to", "kills")))
		if n == "" || n == Any && (field == "node" || field == "kills") {
			continue
		}
		if !slices.Contains(c.up, n) {
			return field, fmt.Errorf("%s is not running: %s", n, who)
		}
		if c.lost > 0 {
			return field, fmt.Errorf("%s may be gone by then: %s; use any", n, who)
		}
		if until := c.paused[n]; until > s.At && s.Do != Cut && s.Do != Flap && s.Do != Kill {
			return field, fmt.Errorf("%s is paused until %v", n, until)
		}
	}
	return "", nil
}

// checkAllReachable fails if a pause or network partition would block s, which needs all nodes.
func (c *planState) checkAllReachable(s Step) error {
	for n, until := range c.paused {
		if until > s.At {
			return fmt.Errorf("%s needs all nodes, but %s is paused until %v", s.Do, n, until)
		}
	}
	if c.isCut || s.At < c.flaps {
		return fmt.Errorf("%s needs all nodes, but a network partition is active at %v", s.Do, s.At)
	}
	return nil
}

// replaceHolders renames the holders as a deployment does. If the running nodes are unknown, later
// steps cannot name any.
func (c *planState) replaceHolders() {
	if c.lost == 0 {
		fresh := c.plan.freeNames(c.up, c.holders())
		c.up = append(slices.DeleteFunc(c.up, func(n string) bool { return !c.plan.isGateway(n) }), fresh...)
	}
}

func (c *planState) remove(s Step) {
	if s.Node == "" || s.Node == Any {
		c.lost++
		return
	}
	c.up = slices.DeleteFunc(c.up, func(n string) bool { return n == s.Node })
}
