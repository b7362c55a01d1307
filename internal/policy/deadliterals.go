package policy

import (
	"cmp"
	"fmt"
	"net/netip"
	"net/url"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"

	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
	"golang.org/x/net/http/httpguts"

	"github.com/noriahq/noria/internal/policy/strict"
)

// These checks examine comparisons in CEL conditions. A comparison's subject is the request
// variable or map entry that it tests against string literals.

// deadParts describes the values and comparisons in c that no request can match.
func (p *Policy) deadParts(c *condition) (all []string) {
	scope{}.walk(c.tree.Expr(), func(e ast.Expr, s scope) {
		if read, ok := s.subject(e); ok {
			all = appendNew(all, p.whyEmpty(read))
		} else if call := e.AsCall(); call.FunctionName() == operators.In {
			all = appendNew(all, p.whyEmpty(s.entry(call.Args()[1], call.Args()[0])))
		}
		if one, ok := s.asComparison(e); ok && one.variable == "path" && one.test == matches {
			if i := slices.IndexFunc(one.texts, starSegment.MatchString); i >= 0 {
				all = appendNew(all, one.describe(one.texts[i], "in a regular expression, /* repeats the slash; use /[^/]+ to match any segment"))
			}
		}
	})
	return append(all, c.checkComparisons(p.whyNoMatch)...)
}

func appendNew(all []string, text string) []string {
	if text == "" || slices.Contains(all, text) {
		return all
	}
	return append(all, text)
}

// A literalCheck explains what is wrong with comparing c's subject with text, or returns "". c.test is never matches.
type literalCheck func(c comparison, text string) string

// checkComparisons describes the comparisons in c that have a literal which fails check.
func (c *condition) checkComparisons(check literalCheck) (all []string) {
	scope{}.walk(c.tree.Expr(), func(e ast.Expr, s scope) {
		if one, ok := s.asComparison(e); ok {
			all = appendNew(all, one.checkLiterals(check))
		} else if call := e.AsCall(); call.FunctionName() == contains && s.variable(call.Args()[0]) == "client.ip" {
			if texts, _ := s.literals(call.Target()); strings.Contains(strings.Join(texts, ""), "/") { // "10.0.0.0/8".contains(client.ip)
				all = appendNew(all, compare("client.ip", equals, texts...).checkLiterals(check))
			}
		}
	})
	return all
}

// whyEmpty describes the problem if s is always empty, or returns "".
func (p *Policy) whyEmpty(s subject) string {
	why := ""
	switch n, _ := strconv.Atoi(s.entry); {
	case s.variable == "identity.attributes" && p.Identities.Keys == nil:
		return "reads identity.attributes, which is always empty: only API keys have attributes, and identities.keys is not set"
	case s.entry == "":
	case s.variable == "segment" && (n < 1 || n > maxSegments):
		return fmt.Sprintf("reads segment[%d], which is always empty: expected a number from 1 to %d", n, maxSegments)
	case s.variable == "header" && (strings.EqualFold(s.entry, "host") || strings.HasPrefix(s.entry, ":")):
		why = "use the variable host, method or path"
	case s.variable == "header" && strings.EqualFold(s.entry, "transfer-encoding"):
		why = "the server removes that header"
	case s.variable == "header" && !httpguts.ValidHeaderFieldName(s.entry):
		why = "expected a header name such as X-Api-Key"
	case (s.variable == "query" || s.variable == "cookie") && checkPairName(s.entry) != nil:
		why = checkPairName(s.entry).Error()
	}
	if why == "" {
		return ""
	}
	name := s.entry
	if at := strings.IndexAny(name, ":="); at > 0 && at+1 < len(name) { // a value follows, which may be a secret
		name = name[:at+1] + "..."
	}
	return fmt.Sprintf("reads %s[%q], which is always empty: %s", s.variable, strict.Clip(name), why)
}

// checkLiterals describes c's first literal that fails check, or returns "".
func (c comparison) checkLiterals(check literalCheck) string {
	for _, text := range c.texts {
		why := ""
		if c.test != matches {
			why = check(c, text)
		} else if pattern, err := syntax.Parse(text, syntax.Perl); err == nil {
			eachLiteral(pattern, false, false, func(test, literal string) {
				part := c
				part.test = test
				reason, _, _ := strings.Cut(check(part, literal), "; use ") // the suggestion does not apply to patterns
				why = cmp.Or(why, reason)
			})
		}
		if why != "" {
			return c.describe(text, why)
		}
	}
	return ""
}

func (c comparison) describe(text, why string) string {
	if c.variable == "header" || c.variable == "query" || c.variable == "cookie" { // the text may be a secret
		return fmt.Sprintf("compares %s[%q] with a string that can never match: %s", c.variable, strict.Clip(c.entry), why)
	}
	return fmt.Sprintf("compares %s with %q: %s", c.variable, strict.Shown(text), why)
}

// eachLiteral visits pattern's required, case-sensitive literals with their equivalent operators.
// first and last say whether pattern is anchored at the start and end.
func eachLiteral(pattern *syntax.Regexp, first, last bool, visit func(test, literal string)) {
	switch subs := pattern.Sub; pattern.Op {
	case syntax.OpLiteral:
		test := contains
		switch {
		case first && last:
			test = equals
		case first:
			test = startsWith
		case last:
			test = endsWith
		}
		if pattern.Flags&syntax.FoldCase == 0 {
			visit(test, string(pattern.Rune))
		}
	case syntax.OpCapture, syntax.OpAlternate:
		for _, sub := range subs {
			eachLiteral(sub, first, last, visit)
		}
	case syntax.OpConcat:
		for i, sub := range subs {
			end := len(subs) - 1
			eachLiteral(sub, i == 0 && first || i > 0 && subs[i-1].Op == syntax.OpBeginText, i == end && last ||
				i < end && subs[i+1].Op == syntax.OpEndText, visit)
		}
	default:
	}
}

// whyUnlikely is the literalCheck for what is probably a mistake, but can match: a tier that only
// callers have, an extension of MCP, or a search for escapes that were sent twice.
func (p *Policy) whyUnlikely(c comparison, text string) string {
	switch c.variable {
	case "identity.tier":
		return p.Identities.whyNoTier(c.test, text)
	case mcpMethodName:
		return whyNoMCPMethod(c, text)
	case "path", "segment", "query", "cookie":
		return whyNoEscape(equals, text)
	}
	return ""
}

// whyNoMatch is the literalCheck for what can never match.
func (p *Policy) whyNoMatch(c comparison, text string) string {
	switch c.variable {
	case "client.ip":
		return whyNoAddress(c.test, text, p.IPv6Bits)
	case "method":
		return whyNoMethod(c.test, text)
	case "host":
		return cmp.Or(whyNoStar(c.test, text), whyNoHost(c.test, text))
	case "path":
		return cmp.Or(whyNoStar(c.test, text), whyNoPath(c.test, text), whyNoEscape(c.test, text))
	case "segment":
		if strings.ContainsAny(text, "/;") {
			return "a segment never contains a slash or semicolon"
		}
		return cmp.Or(whyNoStar(c.test, text), whyNoEscape(c.test, text))
	case headerName:
		if lower := strings.ToLower(text); lower != text {
			return withSuggestion("macros receive names in lowercase", lower)
		}
	case "header":
		if c.test == equals && strings.TrimSpace(text) != text {
			return "a value never starts or ends with whitespace"
		}
	case "query", "cookie":
		return whyNoEscape(c.test, text)
	case "route":
		return p.whyNoRoute(c.test, text)
	case mcpMethodName:
		if why := whyNoMCPMethod(c, text); why != unknownMCPMethod {
			return why
		}
	case "model":
		return cmp.Or(whyNoStar(c.test, text), p.whyNoModel(c.test, text))
	case "identity.id", "identity.tier", "identity.org", mcpToolName:
		return whyNoStar(c.test, text)
	}
	return ""
}

func withSuggestion(reason, text string) string {
	return fmt.Sprintf("%s; use %q", reason, strict.Shown(text))
}

func (p *Policy) whyNoRoute(test, text string) string {
	names := make([]string, len(p.Routes))
	for i, r := range p.Routes {
		names[i] = r.Name
	}
	if test != equals || len(names) == 0 || slices.Contains(names, text) {
		return ""
	}
	return "that route does not exist" + strict.DidYouMean(text, names, "%s")
}

func whyNoStar(test, text string) string {
	if test == contains || !strings.Contains(text, "*") {
		return ""
	}
	return "* is matched literally; use startsWith, endsWith or matches instead of a wildcard"
}

func whyNoEscape(test, text string) string {
	if plain, err := url.PathUnescape(text); test == contains || err != nil || plain == text {
		return ""
	}
	return "escapes such as %20 are decoded before the comparison"
}

func whyNoAddress(test, text string, bits int) string {
	const inNetwork = "%s; use cidr(%q).containsIP(client.ip)"
	if n, err := netip.ParsePrefix(text); err == nil {
		return fmt.Sprintf(inNetwork, "an address never equals a CIDR range", unmapPrefix(n).Masked())
	}
	ip, err := netip.ParseAddr(text)
	ip = ip.Unmap().WithZone("")
	if err == nil {
		if n, _ := ip.Prefix(bits); ip.Is6() && n.Addr() != ip {
			return fmt.Sprintf(inNetwork, fmt.Sprintf("client.ip keeps only the first %d bits of an IPv6 address",
				bits), netip.PrefixFrom(ip, ip.BitLen()))
		}
		if ip.String() != text {
			return withSuggestion("client.ip is in the shortest form, in lowercase", ip.String())
		}
		return ""
	}
	padded := func(group string) bool { return len(group) > 1 && group[0] == '0' && !strings.Contains(group, ".") }
	if test == equals && text != "" || strings.Trim(text, "0123456789abcdef.:") != "" ||
		slices.ContainsFunc(strings.Split(text, ":")[1:], padded) {
		return fmt.Sprintf(inNetwork,
			"client.ip is an address such as 192.0.2.7 or 2001:db8::, without a port, uppercase letters or leading zeros", "NETWORK")
	}
	return ""
}

func whyNoMethod(test, text string) string {
	known := standardMethods()
	upper := strings.ToUpper(text)
	switch {
	case strings.Trim(upper, "ABCDEFGHIJKLMNOPQRSTUVWXYZ-_") != "":
		return `a method is one word; use method in ["GET", "HEAD"] to match several`
	case upper != text:
		return withSuggestion("methods are uppercase", upper)
	case test != equals || slices.Contains(known, text):
	case strict.DidYouMean(text, known, "%s") != "":
		return "unknown HTTP method" + strict.DidYouMean(text, known, "%s")
	}
	return ""
}

func whyNoHost(test, text string) string {
	plain := normalizeHost(text)
	if strings.HasSuffix(text, ".") && (test == startsWith || test == contains) {
		plain += "."
	}
	const reason = "host is lowercase, without a scheme, port, path or trailing dot"
	switch {
	case strings.ContainsAny(text, "/ ") || plain == "" && text != "":
		return reason
	case plain != text:
		return withSuggestion(reason, plain)
	}
	return ""
}

// placeholderSegment matches a segment such as :id or {id}, as routers write them.
var placeholderSegment = regexp.MustCompile(`/(:[a-zA-Z_]\w*|\{\w+\})(/|$)`)

// starSegment matches a pattern with /*/ before any character class. Cleaned paths have no repeated slashes.
var starSegment = regexp.MustCompile(`^[^[]*/\*/`)

func whyNoPath(test, text string) string {
	const reason = "path is normalized: it has no //, no . or .. and no trailing slash"
	switch {
	case strings.Contains(text, "?"):
		return `path excludes the query string; use query["NAME"]`
	case strings.Contains(text, "://"):
		return "path excludes the scheme and host"
	case !strings.HasPrefix(text, "/") && (test == equals || test == startsWith && text != ""):
		return withSuggestion("path starts with a slash", "/"+strings.TrimPrefix(text, "^/"))
	case test == equals && strings.ContainsAny(text, "{}"), placeholderSegment.MatchString(text):
		return "path has no placeholders; use segment[NUMBER] or matches"
	case test == equals && cleanPath(text) != text:
		return withSuggestion(reason, cleanPath(text))
	case test == endsWith && strings.HasSuffix(text, "/"), text == "..",
		strings.Contains(text, "//"), strings.Contains(text, "/./"), strings.Contains("/"+text, "/../"):
		return reason
	}
	return ""
}

// whyNoTier flags only likely misspellings, because callers may have any tier.
func (i *Identities) whyNoTier(test, text string) string {
	known := append(slices.Clip(i.Tiers), i.AnonymousTier)
	if test != equals || text == "" || slices.Contains(known, text) {
		return ""
	}
	if text == defaultTier {
		return "default is a fallback only in the tiers field, and a condition sees the caller's actual tier"
	}
	if hint := strict.DidYouMean(text, known, "%s"); hint != "" {
		return "no limit defines that tier" + hint
	}
	return ""
}

// unknownMCPMethod is the whole reason if the method resembles no known one.
const unknownMCPMethod = "unknown MCP method"

func whyNoMCPMethod(c comparison, text string) string {
	known := []string{ // client requests
		"tools/call", "tools/list", "prompts/get", "prompts/list", "completion/complete", "resources/read", "resources/list",
		"resources/templates/list", "resources/subscribe", "resources/unsubscribe", "subscriptions/listen",
		"tasks/get", "tasks/result", "tasks/list", "tasks/cancel", "initialize", "server/discover", "ping", "logging/setLevel",
	}
	switch {
	case text == "" || slices.ContainsFunc(known, compare("", c.test, text).eval):
		return ""
	case !strings.HasPrefix(text, "notifications"):
		return unknownMCPMethod + strict.DidYouMean(text, known, "%s")
	case !c.negated:
		return "limits do not apply to notifications"
	}
	return ""
}
