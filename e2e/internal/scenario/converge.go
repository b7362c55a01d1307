package scenario

import (
	"fmt"
	"slices"
	"strings"

	"github.com/noriahq/noria/cluster"
)

// convergence returns the stages that the processes have reached: agreed, replicated and replaced,
// in that order. With auto roles, the second also requires the wanted number of holders.
func convergence(processes []*process, wanted int) []Verb {
	var all []cluster.Status
	held, holders := 0, 0
	for _, p := range processes {
		s := p.node.Status()
		all = append(all, s)
		if s.Epoch != all[0].Epoch || s.Outage > 0 {
			return nil
		}
		held += s.Partitions
		if s.Role == cluster.RoleHolder {
			holders++
		}
	}
	isChanging := func(s cluster.Status) bool {
		return !s.Ready || s.Joining || s.Wanted > 0 || len(s.Members) != len(all) || s.SteppedDown != "" ||
			s.Role == cluster.RoleHolder && s.Holders < holders || s.State != nil && s.State.Unmerged > 0
	}
	lacksReplica := func(p *process) bool { return holders > 1 && p.node.Stats().Partitions.Unreplicated > 0 }
	switch {
	case held != partitions:
		return nil
	case holders < min(wanted, len(all)) || slices.ContainsFunc(all, isChanging) || slices.ContainsFunc(processes, lacksReplica):
		return []Verb{agreed}
	case slices.ContainsFunc(all, func(s cluster.Status) bool { return s.Holders > holders }):
		return []Verb{agreed, replicated}
	}
	return []Verb{agreed, replicated, replaced}
}

// describe returns a line for each process, with the facts that convergence depends on.
func describe(processes []*process) string {
	var b strings.Builder
	for _, p := range processes {
		s := p.node.Status()
		fmt.Fprintf(&b, "\n\t%s: %s ready=%t joining=%t outage=%v ring=%.4s members=%d voters=%d missing=%v held=%d wanted=%d unreplicated=%d %q",
			p.name, s.Role, s.Ready, s.Joining, s.Outage, s.Epoch, len(s.Members), s.Holders, s.Missing, s.Partitions, s.Wanted,
			p.node.Stats().Partitions.Unreplicated, s.Warnings)
	}
	return b.String()
}
