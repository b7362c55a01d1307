package policy

import "github.com/noriahq/noria/bucket/usage"

// HasFreeModel reports whether there is a model whose usage costs nothing under l, a limit of r.
func (r *Route) HasFreeModel(l *Limit) bool {
	entries := r.LLM.Weights
	if l.weights.main != nil {
		entries = l.weights.main
	}
	for name := range entries {
		if w, _ := r.WeightsOf(l, name); w == (usage.Weights{}) {
			return true
		}
	}
	return false
}
