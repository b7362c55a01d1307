package console

import (
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/keyparts"
)

// A shownState is a State for one client.
type shownState struct {
	State

	// Shown maps composite hot keys to readable text.
	Shown map[string]string `json:"shown,omitempty"`

	Schedulers []schedulerView `json:"schedulers,omitempty"`
}

// visible returns s without the keys unless admin is set.
func visible(s *State, admin bool) shownState {
	v := shownState{State: *s, Shown: map[string]string{}, Schedulers: visibleSchedulers(s.schedulers, admin)}
	v.Admin = admin
	if !admin {
		v.Hot = nil
	}
	for _, k := range v.Hot {
		if text := keyparts.Show(k.Key); text != k.Key {
			v.Shown[k.Key] = text
		}
	}
	return v
}

// visibleEvents redacts changes and thresholds in place for non-admins, because they name callers.
func visibleEvents(events []Told, admin bool) []Told {
	for i := range events {
		if e := &events[i]; !admin && (e.Change != nil || e.Threshold != nil) {
			e.Change, e.Threshold = nil, nil
			e.Text = Sentence(e.Event)
		}
	}
	return events
}

// namesIn returns a composite key's values, for links to callers. It omits the limit name, hashes
// and Envoy descriptor keys.
func namesIn(key string) (names []string) {
	if keyparts.Show(key) == key {
		return nil
	}
	rest, isEnvoy := strings.CutPrefix(key, "rls")
	_, _, rest, _ = keyparts.Cut(rest)
	for isName := isEnvoy; rest != ""; {
		var mark byte
		var text string
		if mark, text, rest, _ = keyparts.Cut(rest); mark == '/' { // Show has read all parts, so Cut succeeds
			continue
		}
		isPlain := mark == ':' || mark == '@' || mark == keyparts.MarkID || mark == keyparts.MarkNamesake
		if !isName && !slices.Contains(names, text) && isPlain && text != "" {
			names = append(names, text)
		}
		isName = isEnvoy && !isName
	}
	return names
}
