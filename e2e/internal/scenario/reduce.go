package scenario

import (
	"slices"
	"time"
)

// minDuration is the shortest duration that Reduce produces.
const minDuration = 100 * time.Millisecond

// Reduce simplifies a failing script until fails rejects every further simplification. It calls
// fails only with valid scripts, and once for each.
func Reduce(s Script, fails func(Script) bool) Script {
	tried := map[string]bool{s.String(): true}
	for isSimpler := true; isSimpler; {
		isSimpler = false
		for _, candidate := range simplifications(s) {
			text := candidate.String()
			if _, err := Parse(text); err != nil || tried[text] {
				continue
			}
			tried[text] = true
			if fails(candidate) {
				s, isSimpler = candidate, true
				break
			}
		}
	}
	return s
}

// simplifications returns variants of s that lack something, the boldest first.
func simplifications(s Script) []Script {
	var all []Script
	edit := func(change func(*Script)) {
		c := s
		c.Steps = slices.Clone(s.Steps)
		change(&c)
		all = append(all, c)
	}
	for size := (len(s.Steps) + 1) / 2; size > 0; size = min(size-1, (size+1)/2) {
		for end := len(s.Steps); end >= size; end -= (size + 1) / 2 {
			edit(func(c *Script) { c.Steps = slices.Delete(c.Steps, end-size, end) })
		}
	}
	for i, step := range s.Steps {
		for _, name := range step.Nodes {
			edit(func(c *Script) { c.Steps = withoutNode(c.Steps, name) })
			edit(func(c *Script) { c.Steps = slices.Replace(c.Steps, i, i+1, withoutNode([]Step{step}, name)...) })
		}
	}
	edit(func(c *Script) { c.State = false })
	edit(func(c *Script) { c.DNS = false })
	edit(func(c *Script) { c.Auto = 0 })
	for i, step := range s.Steps {
		if half := (step.Duration / 2).Truncate(minDuration); half > 0 {
			edit(func(c *Script) { c.Steps[i].Duration = half })
		}
	}
	return all
}

// withoutNode removes a node from the steps, and the steps that concern no other.
func withoutNode(steps []Step, name string) (rest []Step) {
	for _, step := range steps {
		if !slices.Equal(step.Nodes, []string{name}) {
			step.Nodes = filter(step.Nodes, func(other string) bool { return other != name })
			rest = append(rest, step)
		}
	}
	return rest
}
