package policy

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/internal/policy/strict"
)

// A part is one component of a bucket key.
type part struct {
	attr   attribute
	name   string // canonical header name; parameter, cookie, field or attribute name; or constant text
	number int    // of a segment, from 1
	keyFunctions
}

// An attribute is the source of a key's part.
type attribute uint8

const (
	partConstant attribute = iota
	clientIP
	identityID
	identityTier
	identityOrg
	identityAttribute
	partHeader
	partQuery
	partCookie
	partBody
	partSegment
	requestHost
	requestMethod
	requestPath
	routeName
	partModel
	mcpTool
	mcpMethod
	partParam
	effectiveTier // the entry of Limit.tiers that applies to the caller
)

// attributeNames returns the names of the attributes that take no argument, indexed by attribute.
func attributeNames() []string {
	return []string{
		clientIP: "client.ip", identityID: "identity.id", identityTier: "identity.tier", identityOrg: "identity.org",
		requestHost: "host", requestMethod: "method", requestPath: "path", routeName: "route", partModel: "model",
		mcpTool: mcpToolName, mcpMethod: mcpMethodName,
	}
}

func parsePart(s string) (part, error) {
	function, inner, _ := strings.Cut(s, "(")
	if function == s || function != "lower" && function != "trim" && function != "nfkc" {
		return parseSource(s)
	}
	inner, isClosed := strings.CutSuffix(inner, ")")
	if !isClosed || strings.Contains(inner, function+"(") {
		return part{}, fmt.Errorf("expected one key part in parentheses, such as %s(header.X-User)", function)
	}
	p, err := parsePart(strings.TrimSpace(inner))
	if err == nil && !slices.Contains([]attribute{partHeader, partQuery, partCookie, partBody, partSegment, partParam, requestPath}, p.attr) {
		err = fmt.Errorf("%s applies only to header.NAME, query.NAME, cookie.NAME, body.NAME, param.NAME, segment.NUMBER and path; use %s", function, p)
	}
	if err == nil && function == "nfkc" && p.attr == requestPath {
		err = errors.New("nfkc does not apply to path, because it can create slashes and dots; use nfkc(segment.NUMBER)")
	}
	p.keyFunctions = p.with(keyFunctions{nfkc: function == "nfkc", trim: function == "trim", lower: function == "lower"})
	return p, err
}

// parseSource parses a part of a key without its keyFunctions.
func parseSource(s string) (part, error) {
	if name, ok := strings.CutPrefix(s, "header."); ok {
		name, err := parseHeaderName(name)
		return part{attr: partHeader, name: name}, err
	}
	if name, ok := strings.CutPrefix(s, "query."); ok {
		return part{attr: partQuery, name: name}, checkPairName(name)
	}
	if name, ok := strings.CutPrefix(s, "cookie."); ok {
		return part{attr: partCookie, name: name}, checkPairName(name)
	}
	if name, ok := strings.CutPrefix(s, bodyVariable+"."); ok {
		return part{attr: partBody, name: name}, checkBodyFieldName(name)
	}
	if name, ok := strings.CutPrefix(s, "param."); ok {
		return part{attr: partParam, name: name}, checkParamName(name)
	}
	if digits, ok := strings.CutPrefix(s, "segment."); ok {
		number, err := strconv.Atoi(digits)
		if err != nil || number < 1 || number > maxSegments {
			return part{}, fmt.Errorf("expected segment.1 (the first path segment) to segment.%d", maxSegments)
		}
		return part{attr: partSegment, number: number}, nil
	}
	if name, ok := strings.CutPrefix(s, "identity.attributes."); ok {
		return part{attr: identityAttribute, name: name}, checkLabel(name)
	}
	if text, ok := strings.CutPrefix(s, "const."); ok {
		return part{attr: partConstant, name: text}, checkLabel(text)
	}
	if strings.Contains(s, ",") {
		return part{}, fmt.Errorf("expected a single key part, or a list: [%s]", s)
	}
	var known []string
	for what, name := range attributeNames() {
		switch name {
		case "":
		case s:
			return part{attr: attribute(what)}, nil
		default:
			known = append(known, name)
		}
	}
	hint := strict.DidYouMean(s, known, "%s")
	if s == "identity.team" { // its spelling is nearer to identity.tier
		hint = ", did you mean identity.org?"
	}
	if strings.Contains(strings.ToLower(s), "lower") {
		hint = ", did you mean lower(PART)?"
	}
	if strings.Contains(strings.ToLower(s), "nfk") || strings.HasPrefix(s, "normalize") {
		hint = ", did you mean nfkc(PART)?"
	}
	end := strings.IndexAny(s+".", ".[")
	if hint == "" {
		hint = strict.DidYouMean(s[:end], []string{"header", "query", "cookie", bodyVariable}, "%s.NAME")
	}
	return part{}, fmt.Errorf("expected %s, header.NAME, query.NAME, cookie.NAME, body.NAME, param.NAME, segment.NUMBER, identity.attributes.NAME or const.TEXT%s",
		strings.Join(known, ", "), hint)
}

// checkPairName validates a parameter or cookie name.
func checkPairName(s string) error {
	if checkLabel(s) != nil || strings.ContainsAny(s, "?&=;,#%") || strings.TrimSpace(s) != s {
		return cmp.Or(checkLength(s, maxName), errors.New("expected a single parameter or cookie name, without escapes"))
	}
	return nil
}

func checkParamName(s string) error {
	if !paramSegment.MatchString("{" + s + "}") {
		return errors.New("expected the name of a path parameter, such as param.id for the path /users/{id}")
	}
	return nil
}

func checkBodyFieldName(s string) error {
	if checkPairName(s) != nil || strings.ContainsAny(s, "[]") || slices.Contains(strings.Split(s, "."), "") {
		return cmp.Or(checkLength(s, maxName),
			errors.New("expected a field name such as body.username, or body.user.email for a nested field such as user[email]"))
	}
	return nil
}

// String returns p in the form that parsePart accepts.
func (p part) String() string {
	text := p.source()
	if p.nfkc {
		text = "nfkc(" + text + ")"
	}
	if p.trim {
		text = "trim(" + text + ")"
	}
	if p.lower {
		text = "lower(" + text + ")"
	}
	return text
}

// source returns p's attribute name, as used in listings, lookups and overrides.
func (p part) source() string {
	switch p.attr {
	case partHeader:
		return "header." + p.name
	case partQuery:
		return "query." + p.name
	case partCookie:
		return "cookie." + p.name
	case partBody:
		return bodyVariable + "." + p.name
	case partParam:
		return "param." + p.name
	case partSegment:
		return "segment." + strconv.Itoa(p.number)
	case identityAttribute:
		return "identity.attributes." + p.name
	case partConstant:
		return "const." + p.name
	case effectiveTier:
		return attributeNames()[identityTier]
	default:
		return attributeNames()[p.attr]
	}
}

// A marker after each part's length distinguishes values from their substitutes. Package keyparts
// has those of a caller's ID.
const (
	markValue   = ':' // the value itself
	markHash    = '#' // its hash
	markAddress = '@' // the client address, for a value that an anonymous caller lacks
	markMissing = '-' // both value and address are missing

	markIDCollision = '!' // an empty part before an ID that collides with an API key's
)

// appendPart appends value's length, mark and value. Long or non-UTF-8 values are hashed.
func appendPart(dst []byte, mark byte, value string) []byte {
	if needsHash(value) {
		return appendHash(dst, value)
	}
	dst = strconv.AppendInt(dst, int64(len(value)), 10)
	dst = append(dst, mark)
	return append(dst, value...)
}

func needsHash(value string) bool { return len(value) > maxPartBytes || !utf8.ValidString(value) }

func appendHash(dst []byte, value string) []byte { return appendMarkedHash(dst, markHash, value) }

func appendMarkedHash(dst []byte, mark byte, value string) []byte {
	begin := len(dst)
	dst = append(dst, value...) // dst is scratch space, to avoid an allocation
	sum := sha256.Sum256(dst[begin:])
	dst = dst[:begin]
	dst = strconv.AppendInt(dst, int64(base64.RawURLEncoding.EncodedLen(len(sum))), 10)
	dst = append(dst, mark)
	return base64.RawURLEncoding.AppendEncode(dst, sum[:])
}

func (p part) appendTo(dst []byte, q *request) []byte {
	switch p.attr {
	case partConstant:
		return appendPart(dst, markValue, p.name)
	case clientIP:
		return q.appendAddress(dst, markValue)
	case identityTier:
		return appendPart(dst, markValue, q.tier)
	case partHeader:
		return q.appendHeader(dst, p)
	case partQuery, partCookie:
		return q.appendPair(dst, p)
	case partBody:
		return q.appendField(dst, p)
	case partParam:
		p.number = slices.Index(q.route.PathParams, p.name) + 1
		return q.appendSegment(dst, p)
	case partSegment:
		return q.appendSegment(dst, p)
	case requestHost:
		return appendPart(dst, markValue, normalizeHost(q.Host))
	case requestMethod:
		return appendPart(dst, markValue, q.Method)
	case requestPath:
		return appendPart(dst, markValue, p.normalize(cleanPath(q.Path)))
	case routeName:
		return appendPart(dst, markValue, q.route.Name)
	case partModel:
		return appendPart(dst, markValue, q.Model)
	case mcpTool:
		return appendPart(dst, markValue, q.message().Tool)
	case mcpMethod:
		return appendPart(dst, markValue, q.message().Method)
	case effectiveTier:
		return appendPart(dst, markValue, q.effectiveTier)
	default:
		return q.appendCaller(dst, p)
	}
}

// appendHeader hashes the value, which may be secret. Missing, empty or repeated headers fall back.
func (a *Attributes) appendHeader(dst []byte, p part) []byte {
	if v := a.Header[p.name]; len(v) == 1 && v[0] != "" {
		return appendHash(dst, p.normalize(v[0]))
	}
	return a.appendFallback(dst)
}

// appendPair is appendHeader for a parameter or cookie. Ambiguous values also fall back.
func (a *Attributes) appendPair(dst []byte, p part) []byte {
	all := make([]pair, 0, 32) // on the stack
	if p.attr == partQuery {
		all = a.appendParameters(all)
	} else {
		all = a.appendCookies(all)
	}
	if value, _, err := findPair(all, p.name); err == nil && value != "" {
		return appendHash(dst, p.normalize(value))
	}
	return a.appendFallback(dst)
}

func (a *Attributes) appendSegment(dst []byte, p part) []byte {
	if all := a.appendSegments(make([]string, 0, maxSegments)); 0 < p.number && p.number <= len(all) && all[p.number-1] != "" {
		return appendPart(dst, markValue, p.normalize(all[p.number-1]))
	}
	return a.appendFallback(dst)
}

// appendCaller appends an identity attribute, or its fallback.
func (a *Attributes) appendCaller(dst []byte, p part) []byte {
	if c := a.Caller; c != nil {
		text := ""
		switch {
		case p.attr == identityOrg:
			text = c.Org
		case p.attr == identityAttribute:
			text = c.Attributes[p.name]
		case !c.Anonymous:
			text = c.ID
		}
		if text != "" {
			if p.attr == identityID && c.Namesake {
				dst = appendPart(dst, markIDCollision, "")
			}
			return appendPart(dst, markValue, text)
		}
	}
	return a.appendFallback(dst)
}

// appendFallback appends the substitute for a missing value. A caller can change its address, and
// shares it with others, so the address is only for those without an ID.
func (a *Attributes) appendFallback(dst []byte) []byte {
	c := a.Caller
	if c == nil || c.Anonymous || c.ID == "" {
		return a.appendAddress(dst, markAddress)
	}
	plain, hashed := byte(keyparts.MarkID), byte(keyparts.MarkIDHash)
	if c.Namesake {
		plain, hashed = keyparts.MarkNamesake, keyparts.MarkNamesakeHash
	}
	if needsHash(c.ID) {
		return appendMarkedHash(dst, hashed, c.ID)
	}
	return appendPart(dst, plain, c.ID)
}

// appendAddress omits the zone, which is host-specific.
func (a *Attributes) appendAddress(dst []byte, mark byte) []byte {
	if !a.ClientIP.IsValid() {
		return appendPart(dst, markMissing, "")
	}
	var space [maxPartBytes]byte // addresses are shorter, so they never need hashing
	text := a.ClientIP.Unmap().WithZone("").AppendTo(space[:0])
	dst = strconv.AppendInt(dst, int64(len(text)), 10)
	dst = append(dst, mark)
	return append(dst, text...)
}
