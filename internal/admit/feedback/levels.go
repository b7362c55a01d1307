package feedback

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/noriahq/noria/cluster/schedule"
)

// maxList is the maximum size, in bytes, of a header with a list. A longer one is ignored.
const maxList = 2 << 10

// A quota has the unparsed header values of one limit. Missing values are "".
type quota struct{ limit, remaining, reset string }

// readLevel returns the level of the upstream's limit with the given name. A level is the limit's
// size and remaining capacity.
func readLevel(h http.Header, name string) schedule.Level {
	q := cmp.Or(
		quota{limit: h.Get("Anthropic-Ratelimit-" + name + "-Limit"), remaining: h.Get("Anthropic-Ratelimit-" + name + "-Remaining")},
		quota{limit: h.Get("X-Ratelimit-Limit-" + name), remaining: h.Get("X-Ratelimit-Remaining-" + name)})
	if q == (quota{}) && name == "requests" {
		if all := requestQuotas(h); len(all) == 1 { // among several, the one with the configured period is unknown
			q = all[0]
		}
	}
	return q.level()
}

// isExhausted reports whether a limit that all of an account's calls share has nothing left.
func isExhausted(h http.Header) bool {
	isEmpty := func(l schedule.Level) bool { return l.HasRemaining && l.Remaining == 0 }
	for _, name := range [...]string{"requests", "tokens", "input-tokens", "output-tokens"} {
		if isEmpty(readLevel(h, name)) {
			return true
		}
	}
	return slices.ContainsFunc(requestQuotas(h), func(q quota) bool { return isEmpty(q.level()) })
}

func (q quota) level() schedule.Level {
	var l schedule.Level
	l.Limit, l.HasLimit = parseCount(q.limit)
	l.Remaining, l.HasRemaining = parseCount(q.remaining)
	if q.limit != "" && l.Limit == 0 { // a placeholder, such as Azure's -1
		return schedule.Level{}
	}
	if l.HasLimit {
		l.Remaining = min(l.Remaining, l.Limit)
	}
	return l
}

// parseCount parses a number that is not negative, and drops its fraction.
func parseCount(text string) (int64, bool) {
	whole, _, _ := strings.Cut(text, ".")
	n, err := strconv.ParseInt(whole, 10, 64)
	if err != nil || whole[0] == '-' {
		return 0, false
	}
	return n, true
}

// requestQuotas returns the request limits in the headers that are not specific to a provider.
func requestQuotas(h http.Header) []quota {
	states, policies := parseList(h, "Ratelimit"), parseList(h, "Ratelimit-Policy")
	if len(states) > 0 && cmp.Or(states[0].params["r"], states[0].params["a"]) != "" {
		return namedQuotas(states, policies)
	}
	members := map[string]string{} // draft 7: limit=100, remaining=50, reset=5
	for _, state := range states {
		name, value, _ := strings.Cut(state.value, "=")
		members[name] = value
	}
	q := quota{members["limit"], members["remaining"], members["reset"]}
	for _, prefix := range []string{"Ratelimit-", "X-Ratelimit-", "X-Rate-Limit-"} {
		if q != (quota{}) {
			break
		}
		q.remaining, _, _ = strings.Cut(h.Get(prefix+"Remaining"), ";")
		q.reset = h.Get(prefix + "Reset")
		if limits := parseList(h, prefix+"Limit"); len(limits) > 0 { // early drafts append the policies: 100, 100;w=60
			q.limit = limits[0].value
			if len(policies) == 0 {
				policies = limits[1:]
			}
		}
	}
	all := make([]quota, max(len(policies), 1)) // these formats report only the policy that is closest to its limit
	all[0] = q
	return all
}

// namedQuotas joins the items of RateLimit and RateLimit-Policy by name, as in draft 8 and later.
// Draft 12 renames the parameters r and t to a and w.
func namedQuotas(states, policies []item) []quota {
	var all []quota
	if len(policies) == 0 {
		policies = states
	}
	for _, p := range policies {
		if unit := p.params["qu"]; unit != "" && unit != "requests" && unit != "request" {
			continue
		}
		q := quota{limit: p.params["q"]}
		for _, s := range states {
			if s.value == p.value {
				q.remaining, q.reset = cmp.Or(s.params["r"], s.params["a"]), cmp.Or(s.params["t"], s.params["w"])
			}
		}
		all = append(all, q)
	}
	return all
}

// An item is a member of a structured list (RFC 9651), without quotes.
type item struct {
	value  string
	params map[string]string
}

// parseList returns the items in all headers with the given name.
func parseList(h http.Header, name string) []item {
	list := strings.Join(h.Values(name), ",")
	if list == "" || len(list) > maxList {
		return nil
	}
	var all []item
	for _, member := range splitUnquoted(list, ',') {
		fields := splitUnquoted(member, ';')
		it := item{strings.Trim(fields[0], `"`), map[string]string{}}
		for _, param := range fields[1:] {
			key, value, _ := strings.Cut(param, "=")
			it.params[key] = strings.Trim(value, `"`)
		}
		all = append(all, it)
	}
	return all
}

// splitUnquoted splits text at each separator outside quotes, and trims the parts. It returns at least one.
func splitUnquoted(text string, separator byte) []string {
	var parts []string
	begin, isQuoted := 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\' && isQuoted:
			i++
		case c == '"':
			isQuoted = !isQuoted
		case c == separator && !isQuoted:
			parts, begin = append(parts, strings.TrimSpace(text[begin:i])), i+1
		}
	}
	return append(parts, strings.TrimSpace(text[begin:]))
}
