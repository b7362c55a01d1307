// Package bodyfield finds a field in a request body, such as the account name of a login.
//
// Applications differ in what they read: the first or the last of two values, names in any case,
// the query in place of the body, or JSON whatever the Content-Type says. A client could thus show
// one value to a limit and another to the application. This package therefore looks for everything
// that some application might take for the field, and returns a value only if there is exactly one.
package bodyfield

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"mime"
	"strings"
	"unicode/utf8"
)

// MaxSize is the size in bytes of the largest body that Read accepts.
const MaxSize = 64 << 10

// maxFields bounds the work for a form, which is parsed before any limit applies. PHP and Express have the same bound.
const maxFields = 1000

// Errors of Lookup. None contains text from the request.
var (
	ErrTooLarge  = fmt.Errorf("the body exceeds %d bytes", MaxSize)
	ErrTooMany   = fmt.Errorf("the body has more than %d fields, counting each & and ; as a separator; send fewer", maxFields)
	ErrEncoding  = errors.New("the body has an unsupported Content-Type, charset or Content-Encoding; send an uncompressed form or JSON object in UTF-8")
	ErrMultipart = errors.New("the multipart body has a file, or syntax that parsers read differently; send only text fields in UTF-8, or a URL-encoded form")
	ErrMalformed = errors.New("the body is neither a valid form nor a valid JSON object")
	ErrMissing   = errors.New("it is missing; add it to the body")
	ErrNotString = errors.New("it is not a string; send a single string")
	ErrRepeated  = errors.New("it is repeated, or also has another spelling; send it once")
	ErrSpelling  = errors.New("its name is spelled differently; use exactly that name")
	ErrInQuery   = errors.New("it is in the query; send it only in the body")
	ErrTwoForms  = errors.New("another value contains it after & or ;, which an application could read as a form field; send a URL-encoded form instead")
)

// A Body is a parsed request body. The zero Body is empty. It is safe for concurrent use.
type Body struct {
	err     error    // why no field can be read
	charset string   // declared, in lower case
	form    []field  // the fields of a form
	object  []member // the members of a JSON object
	misread []field  // what an application finds that takes a JSON or multipart body for a URL-encoded form
	query   []field
}

// Read parses the body of a request with the given headers and raw query. content is nil if there
// is no body. Read returns the bytes that it has consumed, which are none if the headers show that
// it cannot parse them. The error is that of content; Lookup reports all others.
func Read(header map[string][]string, query string, content io.Reader) (b *Body, consumed []byte, err error) {
	b = &Body{query: splitForm(query)}
	if content == nil {
		return b, nil, nil
	}
	mediaType, ok := b.readHeader(header)
	if !ok {
		b.err = ErrEncoding
		return b, nil, nil
	}
	switch consumed, err = io.ReadAll(io.LimitReader(content, MaxSize+1)); {
	case err != nil:
		b.err = ErrMalformed
	case len(consumed) > MaxSize:
		b.err = ErrTooLarge
	case bytes.Count(consumed, []byte("&"))+bytes.Count(consumed, []byte(";")) >= maxFields:
		b.err = ErrTooMany
	case len(consumed) > 0 && !b.parse(header, mediaType, consumed):
		b.err = ErrMalformed
		if mediaType == typeMultipart {
			b.err = ErrMultipart
		}
	}
	return b, consumed, err
}

// OfQuery returns a Body with the fields of a raw query, where a form with the method GET has them.
func OfQuery(query string) *Body { return &Body{form: splitForm(query)} }

// The media types.
const (
	typeForm      = "application/x-www-form-urlencoded"
	typeMultipart = "multipart/form-data"
	typeJSON      = "application/json"
	typeText      = "text/plain" // the default of fetch in browsers
)

const byteOrderMark = "\uFEFF"

// readHeader returns the body's media type, and sets its charset. ok is false if this package does
// not read such a body.
func (b *Body) readHeader(header map[string][]string) (mediaType string, ok bool) {
	for _, encoding := range header["Content-Encoding"] {
		if encoding != "" && !strings.EqualFold(encoding, "identity") {
			return "", false
		}
	}
	lines := header["Content-Type"]
	if len(lines) == 0 {
		return typeText, true
	}
	mediaType, parameters, err := mime.ParseMediaType(lines[0])
	if err != nil || len(lines) > 1 || strings.Count(strings.ToLower(lines[0]), "charset") > 1 {
		return "", false
	}
	switch b.charset = strings.ToLower(parameters["charset"]); b.charset {
	case "", "utf-8", "utf8", "us-ascii", "iso-8859-1":
	default:
		return "", false
	}
	if strings.HasSuffix(mediaType, "+json") {
		mediaType = typeJSON
	}
	return mediaType, mediaType == typeForm || mediaType == typeMultipart || mediaType == typeJSON || mediaType == typeText
}

// parse fills b from content, which is not empty, and reports whether that is valid. Many
// applications read JSON under any media type, and some accept comments or UTF-16, so only content
// that begins like a field name counts as a form.
func (b *Body) parse(header map[string][]string, mediaType string, content []byte) (ok bool) {
	text := string(content)
	switch {
	case mediaType == typeMultipart:
		b.form, text, ok = splitMultipart(header["Content-Type"][0], text)
		b.misread = splitForm(text)
	case mediaType != typeJSON && beginsName(content[0]):
		b.form, ok = splitForm(text), true
	default:
		if utf8.Valid(content) {
			b.misread = splitForm(text)
			b.object, ok = splitObject(strings.TrimPrefix(text, byteOrderMark))
		}
	}
	return ok
}

func beginsName(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '_' || c == '%'
}

// Lookup returns the value of the field with the given name. Dots select a nested field: user.email
// is user[email] in a form, and the member email of user in JSON. The error is one of this package.
func (b *Body) Lookup(name string) (string, error) {
	if b.err != nil {
		return "", b.err
	}
	if _, err := findField(b.query, name); !errors.Is(err, ErrMissing) {
		return "", ErrInQuery
	}
	if _, err := findField(b.misread, name); !errors.Is(err, ErrMissing) {
		return "", ErrTwoForms
	}
	value, err := findField(b.form, name)
	if b.object != nil {
		value, err = findMember(b.object, name)
	}
	if !utf8.ValidString(value) || (b.charset == "us-ascii" || b.charset == "iso-8859-1") && !isASCII(value) {
		return "", ErrEncoding
	}
	return value, err
}

// Names returns the names of the top-level fields.
func (b *Body) Names() (all []string) {
	for _, f := range b.form {
		all = append(all, f.name)
	}
	for _, m := range b.object {
		all = append(all, m.name)
	}
	return all
}
