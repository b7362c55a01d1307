package policy

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"cel.dev/cel-go/cel"
	"golang.org/x/net/http/httpguts"

	"github.com/noriahq/noria/internal/policy/strict"
)

// A builder assembles a Policy during decoding.
type builder struct {
	*decoder
	policy    *Policy
	limits    map[string]*Limit
	anonymous string   // identities.anonymous: "allow", "deny", or "" if it is not set
	headerPos position // of identities.header
	limitRefs []limitRef
	routes    []*Route // routes without errors
	routePos  map[*Route]position
	celEnv    *cel.Env // created lazily
	misses    int      // unresolved limit and scheduler names

	choseReserve []*Route // routes that set llm.reserve

	schedulers    map[string]*Scheduler
	needScheduler []value // names of limits with learn or counts
	needLimits    []value // names of schedulers without their own limits

	upstreams map[*Route][]*upstreamEntry
}

// A limitRef is a route's unresolved reference to a limit.
type limitRef struct {
	route *Route
	name  value
}

func (a *builder) topFields() []field {
	p := a.policy
	return []field{
		whenSet(listField("trusted_proxies",
			"proxies trusted to report the client address and caller identity, or [] for none (default: required beyond loopback if limits use client.ip)",
			valueSpec{kind: "network"}, &p.TrustedProxies, "", parseNetwork), &p.StatesProxies),
		omitFromHashIf(scalarField("client_header",
			"header that carries the client address, such as Forwarded, X-Real-IP, CF-Connecting-IP or True-Client-IP",
			headerSchema(), &p.ClientHeader, forwardedFor, parseHeaderName), forwardedFor),
		scalarField("ipv6_bits", "IPv6 prefix length that identifies one client",
			integerSchema(32, 128), &p.IPv6Bits, "64", strict.Whole(32, 128)),
		{
			name: "identities", usage: "how callers are identified", section: func() ([]field, func(position)) {
				p.Identities = Identities{}
				return a.identityFields(&p.Identities), func(position) {}
			},
		},
		p.models.field(),
		a.pricesField(),
		a.webhookField(),
		{
			name: "limits", usage: "limits by name; the name appears in rejections and headers", placeholder: "NAME", checkName: checkName,
			entry: func(name value) ([]field, func(position)) {
				l := &Limit{Name: name.text}
				p.Limits = append(p.Limits, l)
				if a.limits == nil {
					a.limits = map[string]*Limit{}
				}
				a.limits[l.Name] = l
				return a.limitFields(l)
			},
		},
		a.schedulersField(),
		{
			name: "routes", usage: "routes by name", placeholder: "NAME", checkName: checkName,
			entry: func(name value) ([]field, func(position)) {
				r := &Route{Name: name.text, index: len(p.Routes)}
				p.Routes = append(p.Routes, r)
				if a.routePos == nil {
					a.routePos = map[*Route]position{}
				}
				a.routePos[r] = name.at
				return a.routeFields(r)
			},
		},
	}
}

const forwardedFor = "X-Forwarded-For"

// checkSections validates cross-references and builds the lookup tables.
func (a *builder) checkSections() {
	for _, ref := range a.limitRefs {
		a.reportValue(field{}, ref.name, []string{"routes", ref.route.Name, "limits"}, a.addLimit(ref.route, ref.name.text))
	}
	a.checkSchedulers()
	a.checkModels()
	p := a.policy
	if p.Identities.Header != nil && len(p.TrustedProxies) == 0 {
		a.addError(a.headerPos, errors.New("identities.header is only accepted from trusted_proxies; add at least one network there"))
	}
	if p.ClientHeader != forwardedFor && len(p.TrustedProxies) == 0 {
		a.addErrorf(position{},
			"client_header is %s, which is only accepted from trusted_proxies; add at least one network there", p.ClientHeader)
	}
	p.Identities.Tiers, p.Identities.OtherTiers, p.Identities.TierWords = tiersOf(p.Limits), fallbackTiers(p.Limits), tierLiterals(p.Limits)
	p.Identities.tierRefs = tierRefsOf(p)
	if p.Identities.AnonymousTier == "" {
		p.Identities.AnonymousTier = anonymousTier
	}
	for _, l := range p.Limits {
		l.anonymous = p.Identities.AnonymousTier
	}
	for _, r := range a.routes {
		a.checkReserve(r)
		p.HasPathParams = p.HasPathParams || r.PathParams != nil
		if err := r.checkPathParams(); err != nil {
			a.addError(a.routePos[r], err)
		}
		if err := p.table.add(r); err != nil {
			a.addError(a.routePos[r], err)
		}
	}
}

func (a *builder) addLimit(r *Route, name string) error {
	l, err := a.findLimit(name)
	if err != nil {
		return err
	}
	if slices.Contains(r.Limits, l) {
		return errors.New("duplicate limit; list it only once")
	}
	if err := r.Kind.checkLimit(l); err != nil {
		return err
	}
	r.Limits = append(r.Limits, l)
	return nil
}

func (a *builder) findLimit(name string) (*Limit, error) {
	if l := a.limits[name]; l != nil {
		return l, nil
	}
	var names []string
	a.misses++
	if a.misses <= maxErrors { // further errors are not reported
		for _, l := range a.policy.Limits {
			names = append(names, l.Name)
		}
	}
	hint := strict.DidYouMean(name, names, "%s")
	if first, _, several := strings.Cut(name, " "); several && a.limits[strings.Trim(first, ",;")] != nil {
		hint = ": for multiple limits, use a list such as [a, b]"
	}
	return nil, fmt.Errorf("unknown limit%s", hint)
}

// checkLimit returns an error if a route of kind k cannot have l.
func (k Kind) checkLimit(l *Limit) error {
	switch {
	case l.Unit.countsUsage() && !k.isLLM():
		return fmt.Errorf("the limit counts %s, which requires a route of kind openai or anthropic", l.Unit)
	case k != MCP && (l.usesAttribute(mcpTool) || l.usesAttribute(mcpMethod)):
		return errors.New("its key or condition uses mcp.tool or mcp.method, which requires a route of kind mcp")
	case k != HTTP && l.usesAttribute(partBody):
		return errors.New("the limit uses a body field, which requires a route of kind http")
	}
	return nil
}

func integerSchema(least, most int64) valueSpec {
	return valueSpec{kind: "number", integer: true, minimum: least, maximum: most}
}

// parseNetwork parses a network or a single address.
func parseNetwork(s string) (netip.Prefix, error) {
	if ip, err := netip.ParseAddr(s); err == nil && ip.Zone() == "" {
		ip = ip.Unmap()
		return netip.PrefixFrom(ip, ip.BitLen()), nil
	}
	p, err := netip.ParsePrefix(s)
	if err != nil {
		return netip.Prefix{}, errors.New("expected a network such as 10.0.0.0/8 or fd00::/8, or an address")
	}
	if p.Masked() != p {
		return netip.Prefix{}, fmt.Errorf("host bits are set; use %s", p.Masked())
	}
	return p, nil
}

func nameSchema() valueSpec { return valueSpec{kind: "name", maxBytes: maxPartBytes} }

// checkName validates a limit or route name.
func checkName(s string) error {
	const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
	switch {
	case s == "" || len(s) > maxPartBytes || strings.Trim(s, letters+"_-") != "" || strings.IndexAny(s, "_-") == 0:
		return fmt.Errorf("expected 1 to %d letters, digits, _ and -, starting with a letter or digit", maxPartBytes)
	case strings.HasPrefix(s, "degraded-"):
		return errors.New("must not start with degraded-: responses use that prefix for a limit whose holder is unreachable")
	}
	return nil
}

// checkLabel validates a tier or model name.
func checkLabel(s string) error {
	if s == "" || len(s) > maxName || strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r == 0x7f || r == 0xfffd }) {
		return fmt.Errorf("expected 1 to %d bytes of text without control characters", maxName)
	}
	return nil
}

const maxHeaderName = 128 // bytes

func headerSchema() valueSpec { return valueSpec{kind: "header", maxBytes: maxHeaderName} }

func parseHeaderName(s string) (string, error) {
	if err := checkLength(s, maxHeaderName); err != nil {
		return "", err
	}
	if !httpguts.ValidHeaderFieldName(s) {
		return "", errors.New("expected a header name such as X-Api-Key")
	}
	name := canonicalHeader(s)
	if name == "Host" {
		return "", errors.New("the host identifies the target of a request, not its sender")
	}
	return name, nil
}
