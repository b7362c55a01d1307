package policy

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/policy/strict"
)

const unlimited = "unlimited"

// limitFields lists the unit first, because amounts depend on it.
func (a *builder) limitFields(l *Limit) ([]field, func(position)) {
	amount := valueSpec{kind: "limit", integer: true, minimum: 1, maximum: bucket.MaxBurst}
	table := []field{
		enumField("unit", "unit that the limit counts", &l.Unit, Requests, LLMTokens, Concurrency, Bytes, USD),
		listField("key", "parts that select the bucket: client.ip, identity.id, identity.tier, identity.org, identity.attributes.NAME, "+
			"header.NAME, query.NAME, cookie.NAME, body.NAME, host, method, path, param.NAME, segment.NUMBER, route, model, mcp.tool, mcp.method, const.TEXT, lower(PART), trim(PART), nfkc(PART) (default: one shared bucket)",
			valueSpec{kind: "part", maxItems: maxParts}, &l.parts, "", parsePart),
		scalarField("limit",
			"amount for all tiers, such as 100/s burst 200, sliding 3 per 1h, quota 10000 per month or deny; a number for concurrency; dollars for usd",
			amount, &l.single, "", l.parseAmount),
		{
			name: "tiers", usage: "per-tier amount, or unlimited, instead of limit; default covers all other tiers",
			placeholder: "TIER", checkName: checkLabel, schema: amount, put: l.setTier,
			canon: func() string { return fmt.Sprintf("%q", l.tiers) },
		},
		statusField("count", "response statuses that are charged, such as 401 or 2xx (default: every request)", &l.Count),
		statusField("clear", "response statuses that reset the key's count and strikes; requires count", &l.Clear),
		enumField("on_lost", "behavior while the key's holder is unreachable (deny fails closed, allow fails open)",
			&l.OnLost, bucket.Share, bucket.Deny, bucket.Allow),
		hardDefaultField(l, "durability", "how much is lost if the holder crashes: the last 20 ms, nothing, or the whole bucket "+
			"(default: sync for quotas, bans and usd, and otherwise async)", &l.Durability, bucket.Async, bucket.Sync, bucket.Ephemeral),
		hardDefaultField(l, "cold_start", "initial state of a bucket whose previous state is lost "+
			"(default: full, but quotas and bans are undecided while a copy can return)", &l.ColdStart, bucket.Full, bucket.Empty),
		scalarField("shadow", "dry run: evaluate, count and report, but never reject",
			valueSpec{kind: "bool", boolean: true}, &l.Shadow, "false", strict.YesNo),
		omitFromHashIf(scalarField("message",
			"text added to this limit's rejections, such as a support contact; one line of up to 300 bytes",
			valueSpec{kind: "text", maxBytes: maxMessage}, &l.Message, "", parseMessage), ""),
		scalarField("when", "CEL condition that selects the requests to limit (default: all requests)",
			valueSpec{kind: "condition"}, &l.when, "", a.conditionParser("limit", l.Name)),
		weightsField("model usage weights for this llm_tokens limit, overriding the route's", &l.weights.main, &l.weights.more),
		omitFromHashIf(enumField("counts",
			"tokens that a scheduler's limit charges for a call (the reported usage, or the larger or the sum of prompt and max_tokens)",
			&l.Counts, CountsUsed, CountsLarger, CountsSum), "used"),
		l.learnField(),
		l.thresholdsField(),
		l.renamedFromField(),
	}
	return table, func(at position) {
		a.claimStoredName(at, l)
		if l.Unit == USD && l.Durability == 0 {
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

const maxMessage = 300 // bytes

// parseMessage parses a limit's message. Clients print it in terminals.
func parseMessage(s string) (string, error) {
	switch s = strings.TrimSpace(s); {
	case len(s) > maxMessage:
		return "", fmt.Errorf("has %d bytes, expected at most %d; link to a page for details", len(s), maxMessage)
	case strings.ContainsFunc(s, unicode.IsControl):
		return "", errors.New("expected one line without control characters")
	}
	return s, nil
}

// upperCaseM matches the unit M in an amount. It means minutes here, but months in many other tools.
var upperCaseM = regexp.MustCompile(`[/\s]\d*M\b`)

func (l *Limit) parseAmount(s string) (bucket.Limit, error) {
	amount, err := l.Unit.parseAmount(s)
	if err == nil && upperCaseM.MatchString(s) {
		err = errors.New(`the unit M could mean minutes or months; write m for minutes, or "30d" or "quota AMOUNT per month" for a month`)
	}
	return amount, err
}

// ParseAmount parses a tier's amount in unit u. "unlimited" yields the zero Limit.
func (u Unit) ParseAmount(s string) (bucket.Limit, error) {
	if strings.EqualFold(s, unlimited) {
		return bucket.Limit{}, nil
	}
	read, err := u.parseAmount(s)
	return read, cmp.Or(err, u.checkQueue(read))
}

// FormatAmount is the inverse of ParseAmount.
func (u Unit) FormatAmount(amount bucket.Limit) string {
	if u == USD {
		return money.FormatLimit(amount)
	}
	return amount.String()
}

// Takes reports whether amount is valid for u. The zero Limit means unlimited.
func (u Unit) Takes(amount bucket.Limit) bool {
	return amount.Burst == 0 || u.checkKind(amount) == nil && u.checkQueue(amount) == nil
}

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

// These bounds keep keys within the length that buckets accept.
const (
	maxParts     = 8
	maxPartBytes = 48 // longer parts are hashed
)

func (l *Limit) checkFields() error {
	for _, amount := range append(slices.Collect(maps.Values(l.tiers)), l.single) {
		if err := l.CheckAmount(amount); err != nil {
			return err
		}
	}
	for _, p := range l.parts {
		if plain := (part{attr: p.attr, name: p.name, number: p.number}); p != plain && slices.Contains(l.parts, plain) {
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
	person := func(p part) bool { return p.attr == identityID || p.attr == identityTier }
	if !slices.ContainsFunc(l.parts, person) {
		l.parts = append(l.parts, part{attr: effectiveTier})
	}
	return nil
}

// defaultTier covers all unlisted tiers.
const defaultTier = "default"

// fallbackTier returns the default tier, or else the strictest.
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

// enumField returns a field that accepts the known values. The first is the default.
func enumField[T comparable](name, usage string, to *T, known ...T) field {
	words := make([]string, len(known))
	for i, k := range known {
		words[i] = enumName(k)
	}
	choice := strict.Choice(words...)
	return scalarField(name, usage, valueSpec{kind: "word", enum: words}, to, words[0], func(s string) (T, error) {
		s, err := choice(s)
		if err != nil {
			return *to, err
		}
		return known[slices.Index(words, s)], nil
	})
}

// hardDefaultField is enumField for a setting whose default depends on whether the amount is a hard
// limit. It leaves *to unset, so that each check gets the default of its tier or override.
func hardDefaultField[T ~uint8](l *Limit, name, usage string, to *T, known ...T) field {
	f := enumField(name, usage, to, known...)
	*to, f.defaultText = 0, ""
	f.canon = func() string {
		isHard := func(amount bucket.Limit) bool { return bucket.IsHard(&amount) }
		if *to == 0 && (isHard(l.single) || slices.ContainsFunc(slices.Collect(maps.Values(l.tiers)), isHard)) {
			return "hard"
		}
		return strconv.Itoa(max(slices.Index(known, *to), 0))
	}
	return f
}

// enumName returns the spelling of v in policy files.
func enumName(v any) string {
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
