package policy

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/money"
	"github.com/noriahq/noria/bucket/policy/strict"
)

// unlimited is the amount of a tier to which the limit does not apply.
const unlimited = "unlimited"

// limitFields returns the table of a limit. The unit comes first, because the amounts depend on it.
func (a *draft) limitFields(l *Limit) ([]field, func(place)) {
	amount := form{kind: "limit", whole: true, least: 1, most: bucket.MaxBurst}
	durability := wordField("durability", "how much is lost if the holder crashes (the last 20 ms, nothing, or the whole bucket); defaults to sync for usd",
		&l.Durability, bucket.Async, bucket.Sync, bucket.Ephemeral)
	hasDurability, setDurability := false, durability.one
	durability.one = func(v value) error {
		hasDurability = true
		return setDurability(v)
	}
	table := []field{
		wordField("unit", "unit that the limit counts", &l.Unit, Requests, LLMTokens, Concurrency, Bytes, USD),
		listField("key", "parts that select the bucket: client.ip, identity.id, identity.tier, identity.org, identity.attributes.NAME, "+
			"header.NAME, query.NAME, cookie.NAME, body.NAME, host, method, path, segment.NUMBER, route, model, mcp.tool, mcp.method, const.TEXT, lower(PART), trim(PART) (default: one shared bucket)", form{kind: "part"}, &l.parts, "", parsePart),
		scalarField("limit", "amount for all tiers, such as 100/s burst 200, sliding 3 per 1h, quota 10000 per month or deny; a number for concurrency; dollars for usd",
			amount, &l.single, "", l.parseAmount),
		{
			name: "tiers", usage: "per-tier amount, or unlimited, instead of limit; default covers all other tiers",
			names: "TIER", goodName: isLabel, form: amount, put: l.setTier, canon: func() string { return fmt.Sprintf("%q", l.tiers) },
		},
		statusField("count", "response statuses that are charged, such as 401 or 2xx (default: every request)", &l.Count),
		statusField("clear", "response statuses that reset the key's count and strikes; requires count", &l.Clear),
		wordField("on_lost", "behavior while the key's holder is unreachable (deny fails closed, allow fails open)", &l.OnLost, bucket.Share, bucket.Deny, bucket.Allow),
		durability,
		wordField("cold_start", "initial state of a bucket whose previous state is lost", &l.ColdStart, bucket.Full, bucket.Empty),
		scalarField("shadow", "dry run: evaluate, count and report, but never reject", form{kind: "bool", boolean: true}, &l.Shadow, "false", strict.YesNo),
		newerField(scalarField("message", "text added to this limit's rejections, such as a support contact; one line of up to 300 bytes",
			form{kind: "text"}, &l.Message, "", parseMessage), ""),
		scalarField("when", "CEL condition that selects the requests to limit (default: all requests)", form{kind: "condition"}, &l.when, "", a.conditionParser("limit", l.Name)),
		weightsField("model usage weights for this llm_tokens limit, overriding the route's", &l.weights.main, &l.weights.more),
		newerField(wordField("counts", "tokens that a scheduler's limit charges for a call (the reported usage, or the larger or the sum of prompt and max_tokens)",
			&l.Counts, CountsUsed, CountsLarger, CountsSum), "used"),
		l.learnField(),
		l.thresholdsField(),
		l.renamedFromField(),
	}
	return table, func(at place) {
		a.claimStoredName(at, l)
		if l.Unit == USD && !hasDurability {
			l.Durability = bucket.Sync
		}
		if l.Unit == USD && a.policy.Prices == nil {
			a.addErrorf(at, "limits.%s counts usd, but the policy has no prices: add prices: {file: prices.yaml} at the top level", l.Name)
		}
		if err := cmp.Or(l.checkFields(), l.checkStatuses(), l.checkThresholds(), l.checkProviderFields()); err != nil {
			a.addErrorf(at, "limits.%s: %w", l.Name, err)
		} else if l.Learn != "" || l.Counts != CountsUsed {
			a.needScheduler = append(a.needScheduler, value{l.Name, at})
		}
	}
}

// parseMessage parses a limit's message. Clients print it in terminals.
func parseMessage(s string) (string, error) {
	const maxMessage = 300
	switch s = strings.TrimSpace(s); {
	case len(s) > maxMessage:
		return "", fmt.Errorf("has %d bytes, expected at most %d; link to a page for details", len(s), maxMessage)
	case strings.ContainsFunc(s, unicode.IsControl):
		return "", errors.New("expected one line without control characters")
	}
	return s, nil
}

// parseAmount parses an amount of l.
func (l *Limit) parseAmount(s string) (bucket.Limit, error) {
	if upperCaseM.MatchString(s) {
		l.monthLike = s
	}
	return l.Unit.parseAmount(s)
}

// ParseAmount parses an amount for a limit that counts u, as the field tiers has it. The result for unlimited is the zero Limit.
func (u Unit) ParseAmount(s string) (bucket.Limit, error) {
	if strings.EqualFold(s, unlimited) {
		return bucket.Limit{}, nil
	}
	read, err := u.parseAmount(s)
	return read, cmp.Or(err, u.checkQueue(read))
}

// FormatAmount returns the amount of a limit that counts u, as ParseAmount reads it.
func (u Unit) FormatAmount(amount bucket.Limit) string {
	if u == USD {
		return money.FormatLimit(amount)
	}
	return amount.String()
}

// Takes reports whether a limit that counts u can have the given amount. The zero Limit means unlimited.
func (u Unit) Takes(amount bucket.Limit) bool {
	return amount.Burst == 0 || u.checkKind(amount) == nil && u.checkQueue(amount) == nil
}

// checkQueue returns an error if amount has a queue in which nothing of the unit u can wait.
func (u Unit) checkQueue(amount bucket.Limit) error {
	if u != Requests && amount.Queue > 0 {
		return fmt.Errorf("has a queue, but unit %s uses reservations: only unit requests supports queuing", u)
	}
	return nil
}

// parseAmount is readAmount with a hint in its error.
func (u Unit) parseAmount(s string) (bucket.Limit, error) {
	read, err := u.readAmount(s)
	if errors.Is(err, bucket.ErrLimit) {
		err = u.withHint(s, err)
	}
	return read, err
}

// readAmount parses an amount that is not unlimited, and checks its kind against u.
func (u Unit) readAmount(s string) (bucket.Limit, error) {
	text := s
	if u == Concurrency && s != "" && strings.Trim(s, "0123456789_") == "" {
		text = "concurrency " + strings.ReplaceAll(s, "_", "")
	}
	parse := bucket.ParseLimit
	if u == USD {
		parse = money.ParseLimit
	}
	read, err := parse(text)
	if err != nil {
		return read, err
	}
	return read, u.checkKind(read)
}

// checkKind returns an error if amount is a kind of limit that cannot count u.
func (u Unit) checkKind(amount bucket.Limit) error {
	switch {
	case amount.Window == bucket.DenyAll: // valid for every unit
	case u == Concurrency && amount.Window != bucket.Concurrency:
		return errors.New("expected a number of concurrent requests, such as 20, because the unit is concurrency")
	case u != Concurrency && amount.Window == bucket.Concurrency:
		return errors.New("requires unit: concurrency")
	}
	return nil
}

// setTier sets the amount of a tier.
func (l *Limit) setTier(name string, v value) error {
	var read bucket.Limit
	if !strings.EqualFold(v.text, unlimited) {
		var err error
		if read, err = l.parseAmount(v.text); err != nil {
			return err
		}
	} else if name == defaultTier {
		return errors.New("the default tier requires a limit, or every unlisted tier would be unlimited")
	}
	if l.tiers == nil {
		l.tiers = map[string]bucket.Limit{}
	}
	l.tiers[name] = read
	return nil
}

// Limits on the size of a key. With these limits, no key is longer than a bucket accepts.
const (
	maxParts = 8
	maxPlain = 48 // bytes of a part; a longer part is replaced by its hash
)

// checkFields checks l after all fields were read.
func (l *Limit) checkFields() error {
	for _, amount := range append(slices.Collect(maps.Values(l.tiers)), l.single) {
		if err := l.CheckAmount(amount); err != nil {
			return err
		}
	}
	for _, p := range l.parts {
		if plain := (part{what: p.what, name: p.name, number: p.number}); p != plain && slices.Contains(l.parts, plain) {
			return fmt.Errorf("key has both %s and %s, so the spelling still matters; remove one", plain, p)
		}
	}
	switch {
	case l.weights.main != nil && l.Unit == USD:
		return errors.New("has weights, but counts usd: set model prices in the price file (prices.file) instead")
	case l.weights.main != nil && l.Unit != LLMTokens:
		return fmt.Errorf("has weights, but counts %s: weights require unit: llm_tokens", l.Unit)
	case len(l.parts) > maxParts:
		return fmt.Errorf("key has %d parts, expected at most %d", len(l.parts), maxParts)
	case l.tiers == nil && l.single == bucket.Limit{}:
		return errors.New("requires limit or tiers")
	case l.tiers != nil && l.single != bucket.Limit{}:
		return errors.New("has both limit and tiers; remove one")
	case l.tiers == nil:
		return nil
	}
	if l.fallback = l.fallbackTier(); l.fallback == "" {
		return errors.New("all tiers are unlimited; set a limit for at least one")
	}
	person := func(p part) bool { return p.what == identityID || p.what == identityTier }
	if !slices.ContainsFunc(l.parts, person) {
		l.parts = append(l.parts, part{what: grantedTier})
	}
	return nil
}

// defaultTier is the key in tiers that stands for all other tiers.
const defaultTier = "default"

// fallbackTier returns the tier whose amount applies to tiers that are missing in l.tiers. That is the tier named
// default, or else the strictest one.
func (l *Limit) fallbackTier() string {
	if _, ok := l.tiers[defaultTier]; ok {
		return defaultTier
	}
	least := ""
	for _, name := range slices.Sorted(maps.Keys(l.tiers)) {
		if t := l.tiers[name]; t != (bucket.Limit{}) && (least == "" || t.IsStricter(l.tiers[least])) {
			least = name
		}
	}
	return least
}

// wordField returns a field with one of several values. The first known value is the default.
func wordField[T comparable](name, usage string, to *T, known ...T) field {
	words := make([]string, len(known))
	for i, k := range known {
		words[i] = wordOf(k)
	}
	choice := strict.Choice(words...)
	return scalarField(name, usage, form{kind: "word", words: words}, to, words[0], func(s string) (T, error) {
		s, err := choice(s)
		if err != nil {
			return *to, err
		}
		return known[slices.Index(words, s)], nil
	})
}

// wordOf returns the word in policy files for v, a constant of package bucket or of this package.
func wordOf(v any) string {
	switch v {
	case bucket.Share:
		return "share"
	case bucket.Deny:
		return "deny"
	case bucket.Allow:
		return "allow"
	case bucket.Async:
		return "async"
	case bucket.Sync:
		return "sync"
	case bucket.Ephemeral:
		return "none"
	case bucket.Full:
		return "full"
	case bucket.Empty:
		return "empty"
	}
	return fmt.Sprint(v)
}
