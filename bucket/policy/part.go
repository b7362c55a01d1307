package policy

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/noriahq/noria/bucket/policy/strict"
)

// A part is a part of a key.
type part struct {
	what   attribute
	name   string // canonical name of a header; name of a parameter, cookie, body field or custom attribute; or text of a constant
	number int    // of a segment, from 1
	lower  bool   // the value is converted to lower case
	trim   bool   // white space around the value is removed
}

// An attribute is the source of a key's part.
type attribute uint8

// The attributes.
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
	grantedTier // the key in Limit.tiers whose amount applies to the caller
)

// attributes returns the names of the attributes that take no argument, indexed by attribute.
func attributes() []string {
	return []string{
		clientIP: "client.ip", identityID: "identity.id", identityTier: "identity.tier", identityOrg: "identity.org",
		requestHost: "host", requestMethod: "method", requestPath: "path", routeName: "route", partModel: "model",
		mcpTool: mcpToolName, mcpMethod: mcpMethodName,
	}
}

// parsePart parses a part of a key.
func parsePart(s string) (part, error) {
	function, inner, _ := strings.Cut(s, "(")
	if function == s || function != "lower" && function != "trim" {
		return parseSource(s)
	}
	inner, isClosed := strings.CutSuffix(inner, ")")
	if !isClosed || strings.Contains(inner, function+"(") {
		return part{}, fmt.Errorf("expected one key part in parentheses, such as %s(header.X-User)", function)
	}
	p, err := parsePart(strings.TrimSpace(inner))
	if err == nil && !slices.Contains([]attribute{partHeader, partQuery, partCookie, partBody, partSegment, requestPath}, p.what) {
		err = fmt.Errorf("%s applies only to header.NAME, query.NAME, cookie.NAME, body.NAME, segment.NUMBER and path; use %s", function, p)
	}
	p.lower, p.trim = p.lower || function == "lower", p.trim || function == "trim"
	return p, err
}

// parseSource parses a part of a key without lower() and trim().
func parseSource(s string) (part, error) {
	if name, ok := strings.CutPrefix(s, "header."); ok {
		name, err := parseHeaderName(name)
		return part{what: partHeader, name: name}, err
	}
	if name, ok := strings.CutPrefix(s, "query."); ok {
		return part{what: partQuery, name: name}, isPairName(name)
	}
	if name, ok := strings.CutPrefix(s, "cookie."); ok {
		return part{what: partCookie, name: name}, isPairName(name)
	}
	if name, ok := strings.CutPrefix(s, bodyVariable+"."); ok {
		return part{what: partBody, name: name}, isFieldName(name)
	}
	if digits, ok := strings.CutPrefix(s, "segment."); ok {
		number, err := strconv.Atoi(digits)
		if err != nil || number < 1 || number > maxSegments {
			return part{}, fmt.Errorf("expected segment.1 (the first path segment) to segment.%d", maxSegments)
		}
		return part{what: partSegment, number: number}, nil
	}
	if name, ok := strings.CutPrefix(s, "identity.attributes."); ok {
		return part{what: identityAttribute, name: name}, isLabel(name)
	}
	if text, ok := strings.CutPrefix(s, "const."); ok {
		return part{what: partConstant, name: text}, isLabel(text)
	}
	if strings.Contains(s, ",") {
		return part{}, fmt.Errorf("expected a single key part, or a list: [%s]", s)
	}
	var known []string
	for what, name := range attributes() {
		switch name {
		case "":
		case s:
			return part{what: attribute(what)}, nil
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
	end := strings.IndexAny(s+".", ".[")
	if hint == "" {
		hint = strict.DidYouMean(s[:end], []string{"header", "query", "cookie", bodyVariable}, "%s.NAME")
	}
	return part{}, fmt.Errorf("expected %s, header.NAME, query.NAME, cookie.NAME, body.NAME, segment.NUMBER, identity.attributes.NAME or const.TEXT%s", strings.Join(known, ", "), hint)
}

// isPairName returns an error if s cannot be the name of a parameter or a cookie.
func isPairName(s string) error {
	if isLabel(s) != nil || strings.ContainsAny(s, "?&=;,#%") || strings.TrimSpace(s) != s {
		return errors.New("expected a single parameter or cookie name, without escapes")
	}
	return nil
}

// isFieldName returns an error if s cannot be the name of a body field.
func isFieldName(s string) error {
	if isPairName(s) != nil || strings.ContainsAny(s, "[]") || slices.Contains(strings.Split(s, "."), "") {
		return errors.New("expected a field name such as body.username, or body.user.email for a nested field such as user[email]")
	}
	return nil
}

// String returns p in the form that parsePart accepts.
func (p part) String() string {
	text := p.source()
	if p.trim {
		text = "trim(" + text + ")"
	}
	if p.lower {
		text = "lower(" + text + ")"
	}
	return text
}

// normalize returns value as it enters a key.
func (p part) normalize(value string) string {
	if p.trim {
		value = strings.TrimFunc(value, isBlank)
	}
	if p.lower {
		return strings.ToLower(value)
	}
	return value
}

// source returns the name of the attribute that p reads. Listings, lookups and overrides use this name.
func (p part) source() string {
	switch p.what {
	case partHeader:
		return "header." + p.name
	case partQuery:
		return "query." + p.name
	case partCookie:
		return "cookie." + p.name
	case partBody:
		return bodyVariable + "." + p.name
	case partSegment:
		return "segment." + strconv.Itoa(p.number)
	case identityAttribute:
		return "identity.attributes." + p.name
	case partConstant:
		return "const." + p.name
	case grantedTier:
		return attributes()[identityTier]
	default:
		return attributes()[p.what]
	}
}

// The mark after the length of a part shows the part's kind, so that a value cannot be confused with a substitute for
// it.
const (
	markValue   = ':' // the value itself
	markHash    = '#' // its hash
	markAddress = '@' // the client's address, because the value is missing
	markMissing = '-' // nothing, because the value and the client's address are missing

	markNamesake = '!' // an empty part before the ID of a Caller.Namesake
)

// appendPart appends a part of a key to dst: the length of value, its kind mark, and value itself. If value is long or
// not UTF-8, it appends the hash.
func appendPart(dst []byte, mark byte, value string) []byte {
	if len(value) > maxPlain || !utf8.ValidString(value) {
		return appendHash(dst, value)
	}
	dst = strconv.AppendInt(dst, int64(len(value)), 10)
	dst = append(dst, mark)
	return append(dst, value...)
}

// appendHash appends the hash of value as a part.
func appendHash(dst []byte, value string) []byte {
	begin := len(dst)
	dst = append(dst, value...) // dst has room after a few uses; hashing a copy would allocate
	sum := sha256.Sum256(dst[begin:])
	dst = dst[:begin]
	dst = strconv.AppendInt(dst, int64(base64.RawURLEncoding.EncodedLen(len(sum))), 10)
	dst = append(dst, markHash)
	return base64.RawURLEncoding.AppendEncode(dst, sum[:])
}

// appendTo appends the part p of the key for q to dst.
func (p part) appendTo(dst []byte, q *request) []byte {
	switch p.what {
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
	case partSegment:
		return q.appendSegment(dst, p)
	case requestHost:
		return appendPart(dst, markValue, plainHost(q.Host))
	case requestMethod:
		return appendPart(dst, markValue, q.Method)
	case requestPath:
		return appendPart(dst, markValue, p.normalize(plainPath(q.Path)))
	case routeName:
		return appendPart(dst, markValue, q.route.Name)
	case partModel:
		return appendPart(dst, markValue, q.Model)
	case mcpTool:
		return appendPart(dst, markValue, q.message().Tool)
	case mcpMethod:
		return appendPart(dst, markValue, q.message().Method)
	case grantedTier:
		return appendPart(dst, markValue, q.granted)
	default:
		return q.appendCaller(dst, p)
	}
}

// appendHeader appends the hash of a header's value, because values are often secrets. If the header is missing, empty
// or repeated, it appends the client's address.
func (a *Attributes) appendHeader(dst []byte, p part) []byte {
	if v := a.Header[p.name]; len(v) == 1 && v[0] != "" {
		return appendHash(dst, p.normalize(v[0]))
	}
	return a.appendAddress(dst, markAddress)
}

// appendPair appends the hash of a parameter or cookie, because values are often secrets. If it is missing, empty or
// ambiguous, it appends the client's address.
func (a *Attributes) appendPair(dst []byte, p part) []byte {
	all := make([]pair, 0, 32) // on the stack
	if p.what == partQuery {
		all = a.appendParameters(all)
	} else {
		all = a.appendCookies(all)
	}
	if value, _, err := findPair(all, p.name); err == nil && value != "" {
		return appendHash(dst, p.normalize(value))
	}
	return a.appendAddress(dst, markAddress)
}

// appendSegment appends a segment of the path, or the client's address if the segment is missing.
func (a *Attributes) appendSegment(dst []byte, p part) []byte {
	if all := a.appendSegments(make([]string, 0, maxSegments)); p.number <= len(all) && all[p.number-1] != "" {
		return appendPart(dst, markValue, p.normalize(all[p.number-1]))
	}
	return a.appendAddress(dst, markAddress)
}

// appendCaller appends an attribute of the caller, or the client's address if the attribute is missing.
func (a *Attributes) appendCaller(dst []byte, p part) []byte {
	if c := a.Caller; c != nil {
		text := ""
		switch {
		case p.what == identityOrg:
			text = c.Org
		case p.what == identityAttribute:
			text = c.Attributes[p.name]
		case !c.Anonymous:
			text = c.ID
		}
		if text != "" {
			if p.what == identityID && c.Namesake {
				dst = appendPart(dst, markNamesake, "")
			}
			return appendPart(dst, markValue, text)
		}
	}
	return a.appendAddress(dst, markAddress)
}

// appendAddress appends the client's address without a zone, which has a meaning on one host only.
func (a *Attributes) appendAddress(dst []byte, mark byte) []byte {
	if !a.ClientIP.IsValid() {
		return appendPart(dst, markMissing, "")
	}
	var space [maxPlain]byte // an address never fills the array; if it did, it would have to be hashed like an ID with the same text
	text := a.ClientIP.Unmap().WithZone("").AppendTo(space[:0])
	dst = strconv.AppendInt(dst, int64(len(text)), 10)
	dst = append(dst, mark)
	return append(dst, text...)
}
