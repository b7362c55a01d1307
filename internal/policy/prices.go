package policy

import (
	"path/filepath"
	"slices"
)

// Prices locates the model price file.
type Prices struct {
	// File is relative to Dir.
	File string

	// Dir is the policy's directory, or "" for the working directory.
	Dir string
}

// Path returns the resolved path.
func (p *Prices) Path() string {
	if filepath.IsAbs(p.File) {
		return p.File
	}
	return filepath.Join(p.Dir, p.File)
}

// pricesField must be read before limits.
func (a *builder) pricesField() field {
	return field{name: "prices", usage: "model prices for usd limits", optional: true, section: func() ([]field, func(position)) {
		from := &Prices{}
		table := []field{a.pathField("file", "price file for usd limits; reloaded when it changes", &from.File, &from.Dir)}
		return table, func(at position) {
			a.policy.Prices = from
			if from.File == "" {
				a.addErrorf(at, "prices requires file, such as {file: prices.yaml}")
			}
		}
	}}
}

// checkReserve requires an explicit llm.reserve on routes with a USD limit.
func (a *builder) checkReserve(r *Route) {
	i := slices.IndexFunc(r.Limits, func(l *Limit) bool { return l.Unit == USD })
	if i >= 0 && !slices.Contains(a.choseReserve, r) {
		a.addErrorf(a.routePos[r], "routes.%s uses limit %s, which counts usd: set llm: {reserve: estimate}, strict or slices. "+
			"With estimate (recommended), a call reserves its likely cost, so concurrent calls can overshoot the budget. "+
			"With strict, a call reserves its maximum cost, so responses are never truncated, but calls with large maximums are rejected early. "+
			"With slices, a stream reserves incrementally, so more calls fit, but it is terminated when the budget runs out",
			r.Name, r.Limits[i].Name)
	}
}
