package policy

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/google/cel-go/common/types"
	"github.com/google/cel-go/common/types/ref"

	"github.com/noriahq/noria/bucket/internal/bodyfield"
)

// bodyVariable is the variable with the fields of a request's body, and the prefix of their key parts.
const bodyVariable = "body"

// A Body has the fields of a request's body: a form, or a JSON object. Route.ReadBody returns one.
type Body struct{ fields *bodyfield.Body }

// A BodyError means that a limit needs a field of the request's body, and cannot read it. The request has to be rejected, or a
// client could evade the limit. The error has no text from the request.
type BodyError struct {
	field string
	cause error
}

// Error implements error.
func (e *BodyError) Error() string {
	return fmt.Sprintf("A rate limit requires the body field %q, but %v", e.field, e.cause)
}

// Unwrap returns the cause.
func (e *BodyError) Unwrap() error { return e.cause }

// Status returns the HTTP status of the rejection: 400, 413 or 415.
func (e *BodyError) Status() int {
	switch {
	case errors.Is(e.cause, bodyfield.ErrTooLarge):
		return 413
	case errors.Is(e.cause, bodyfield.ErrEncoding), errors.Is(e.cause, bodyfield.ErrMultipart):
		return 415
	}
	return 400
}

// ReadsBody reports whether a key or condition of r uses a field of the request's body. Meet then needs Attributes.Body.
func (r *Route) ReadsBody() bool {
	return slices.ContainsFunc(r.Limits, func(l *Limit) bool { return l.usesAttribute(partBody) })
}

// ReadBody reads the body of a request on r with the attributes a. content is nil if it has none. ReadBody consumes at most 64 KiB
// and one byte, and returns them so that the caller can pass them on. The error is that of content, and b is valid even then.
func (r *Route) ReadBody(a *Attributes, content io.Reader) (b *Body, consumed []byte, err error) {
	if content == nil && r.Loose && !r.hasMethod(a.Method) {
		return &Body{bodyfield.OfQuery(a.Query)}, nil, nil
	}
	fields, consumed, err := bodyfield.Read(a.Header, a.Query, content)
	return &Body{fields}, consumed, err
}

// lookup returns the value of a field, or else why it has none. b may be nil.
func (b *Body) lookup(name string) (string, *BodyError) {
	if b == nil {
		return "", &BodyError{name, bodyfield.ErrMissing}
	}
	value, err := b.fields.Lookup(name)
	if err != nil {
		return "", &BodyError{name, err}
	}
	return value, nil
}

// lacks reports whether no application finds the named field in b.
func (b *Body) lacks(name string) bool {
	_, err := b.lookup(name)
	return err != nil && errors.Is(err.cause, bodyfield.ErrMissing)
}

// appendField appends the hash of a field of the body. If the field cannot be read, it records that in q.
func (q *request) appendField(dst []byte, p part) []byte {
	value, err := q.Body.lookup(p.name)
	if err != nil {
		q.invalid = err
		return appendPart(dst, markMissing, "")
	}
	return appendHash(dst, p.normalize(value))
}

// bodyMap returns b as a map in which only has and in succeed for a field that is missing or not a string.
func bodyMap(b *Body) fieldMap {
	names := map[string]string{}
	if b != nil {
		for _, name := range b.fields.Names() {
			names[name] = ""
		}
	}
	return fieldMap{textMap{types.NewStringStringMap(types.DefaultTypeAdapter, names), func(name string) (string, bool, error) {
		value, err := b.lookup(name)
		if err != nil {
			return "", true, err
		}
		return value, true, nil
	}}}
}

// A fieldMap is the textMap of a body.
type fieldMap struct{ textMap }

// Contains implements traits.Container.
func (m fieldMap) Contains(key ref.Val) ref.Val {
	result := m.textMap.Contains(key)
	switch err, _ := result.(error); {
	case errors.Is(err, bodyfield.ErrMissing):
		return types.False
	case errors.Is(err, bodyfield.ErrNotString):
		return types.True
	}
	return result
}
