package policy

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
)

// This file has an upstream's models: which ones it serves, and under which names.

// maxModelName is the longest name that the gateway accepts in a request, in bytes.
const maxModelName = 256

// Serves reports whether u accepts calls for model. Every upstream accepts "".
func (u *Upstream) Serves(model string) bool {
	return len(u.Models) == 0 || model == "" || slices.ContainsFunc(u.Models, func(entry string) bool { return coversModel(entry, model) })
}

func coversModel(entry, model string) bool {
	prefix, isPrefix := strings.CutSuffix(entry, "*")
	return entry == model || isPrefix && strings.HasPrefix(model, prefix)
}

// OwnName returns the name under which u serves a requested model, whose Policy.ModelName is
// canonical. An entry for the requested name comes first, then one for the canonical name, and then
// the longest prefix. Without any, the name is unchanged.
func (u *Upstream) OwnName(requested, canonical string) string {
	if len(u.OwnNames) == 0 || requested == "" {
		return requested
	}
	best := ""
	for _, entry := range u.Models {
		if len(entry) > len(best) && (coversModel(entry, requested) || coversModel(entry, canonical)) {
			best = entry
		}
	}
	for _, entry := range [...]string{requested, canonical, best} {
		switch own := u.OwnNames[entry]; {
		case strings.HasSuffix(own, "*"):
			return requested
		case own != "":
			return own
		}
	}
	return requested
}

func servedModelsField(u *Upstream) field {
	f := listField("models", "models that it serves: names, or prefixes ending in *; a mapping gives its own name for each (default: all)",
		valueSpec{kind: "pattern"}, &u.Models, "", parseServedModel)
	setList, canon := f.setList, f.canon
	f.needsItems = true
	f.setList = func(vs []value) []error {
		u.OwnNames = nil
		return setList(vs)
	}
	f.pair = func(entry string, own value) error {
		setEntry(&u.OwnNames, entry, own.text)
		return checkOwnName(entry, own.text)
	}
	f.canon = func() string {
		if u.OwnNames == nil {
			return canon()
		}
		return fmt.Sprintf("%q", u.OwnNames)
	}
	return f
}

func parseServedModel(s string) (string, error) {
	isInvalid := func(r rune) bool { return r < ' ' || r == ',' || r == '*' }
	if s == "" || strings.ContainsFunc(strings.TrimSuffix(s, "*"), isInvalid) {
		return "", errors.New("expected a name, a prefix with * only at the end such as gpt-5*, or a list such as [a, b]")
	}
	return s, nil
}

func checkOwnName(entry, own string) error {
	switch {
	case len(entry) > maxModelName:
		return fmt.Errorf("it can never apply, because requests name models in at most %d bytes", maxModelName)
	case own == entry:
		return nil
	case strings.Contains(own, "*"):
		return fmt.Errorf("expected the upstream's name for the model, or %s to leave the names unchanged", entry)
	case own == "" || own == "." || own == ".." || strings.ContainsFunc(own, func(r rune) bool { return r < ' ' || r == ',' }):
		return errors.New("expected the upstream's name for the model, such as eu-gpt-4o")
	}
	return checkLength(own, maxModelName)
}

// checkOwnNames rejects entries of a mapping that a model in a configured path overrides.
func (a *builder) checkOwnNames(r *Route) {
	p := a.policy
	for i := range r.Upstreams {
		m := r.mappings[r.Upstreams[i]]
		if m == nil {
			continue
		}
		requested, sent := deploymentIn(r.Path), deploymentIn(path.Join(m.URL.Path, r.UpstreamPath))
		for _, entry := range slices.Sorted(maps.Keys(m.OwnNames)) {
			var why string
			switch own := m.OwnNames[entry]; {
			case requested != "" && !coversModel(entry, requested) && !coversModel(entry, p.ModelName(requested)):
				why = fmt.Sprintf("the route's path selects only %s; remove the entry, or shorten the path", requested)
			case sent != "" && own != entry && own != sent:
				why = fmt.Sprintf("its calls all go to the deployment %s; remove that from url or upstream_path", sent)
			default:
				continue
			}
			a.addErrorf(a.routePos[r], "route %s: the name of upstream %s for %q never applies, because %s",
				r.Name, r.UpstreamAt(i).Name, entry, why)
		}
	}
}

// deploymentIn returns the Azure deployment that a path names, or "".
func deploymentIn(p string) string {
	_, after, _ := strings.Cut(p, "/deployments/")
	name, _, _ := strings.Cut(after, "/")
	return name
}
