package policy

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/common/types/traits"

	"github.com/noriahq/noria/internal/policy/bodyfield"
)

// bodyVariable is the CEL variable and key part prefix for body fields.
const bodyVariable = "body"

// A Body holds the fields of a form or JSON request body. See Route.ReadBody.
type Body struct {
	fields   *bodyfield.Body
	isAbsent bool // the request has no body
}

// A BodyError means that a limit cannot read a body field. The request must be rejected, or clients
// could evade the limit. It contains no request data.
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

// ReadsBody reports whether a key or condition of r needs Attributes.Body.
func (r *Route) ReadsBody() bool {
	return slices.ContainsFunc(r.Limits, func(l *Limit) bool { return l.usesAttribute(partBody) })
}

// ReadBody reads a request body from content, which may be nil. It consumes at most 64 KiB plus one
// byte, and returns them for forwarding. b is valid even after a read error.
func (r *Route) ReadBody(a *Attributes, content io.Reader) (b *Body, consumed []byte, err error) {
	if content == nil {
		return r.absentBody(a), nil, nil
	}
	fields, consumed, err := bodyfield.Read(a.Header, a.Query, content)
	return &Body{fields: fields}, consumed, err
}

// absentBody returns the fields of a request without a body. The query supplies them to a route for other methods.
func (r *Route) absentBody(a *Attributes) *Body {
	if !r.Strict && !r.hasMethod(a.Method) {
		return &Body{bodyfield.OfQuery(a.Query), true}
	}
	fields, _, _ := bodyfield.Read(a.Header, a.Query, nil) // only reading content can fail
	return &Body{fields, true}
}

// lookup returns a field's value. b may be nil.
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

// lacks reports whether the field is absent under every interpretation of b.
func (b *Body) lacks(name string) bool {
	_, err := b.lookup(name)
	return err != nil && errors.Is(err.cause, bodyfield.ErrMissing)
}

// appendField appends a body field's hash, or sets q.invalid if it is unreadable.
func (q *request) appendField(dst []byte, p part) []byte {
	value, err := q.Body.lookup(p.name)
	if err != nil {
		q.invalid = err
		return appendPart(dst, markMissing, "")
	}
	return appendHash(dst, p.normalize(value))
}

// flattenBodyFields rewrites nested fields as entries of the variable body, which is a flat map:
// body.user.email becomes body["user.email"], and has(body.user.email) becomes "user.email" in body.
func flattenBodyFields(tree *ast.AST) {
	f := ast.NewExprFactory()
	scope{}.walk(tree.Expr(), func(e ast.Expr, s scope) {
		if _, isShadowed := s.loops[bodyVariable]; isShadowed {
			return
		}
		if name, ok := strings.CutPrefix(dottedName(e), bodyVariable+"."); ok && strings.Contains(name, ".") {
			e.SetKindCase(f.NewSelect(e.ID(), f.NewIdent(e.AsSelect().Operand().ID(), bodyVariable), name))
		}
		if e.AsCall().FunctionName() != operators.In { // hasAsIn has expanded has
			return
		}
		key, object := e.AsCall().Args()[0], e.AsCall().Args()[1]
		last, isText := key.AsLiteral().(types.String)
		if name, ok := strings.CutPrefix(dottedName(object), bodyVariable+"."); ok && isText {
			key.SetKindCase(f.NewLiteral(key.ID(), types.String(name+".")+last))
			object.SetKindCase(f.NewIdent(object.ID(), bodyVariable))
		}
	})
}

// bodyMap exposes b to CEL. Missing and non-string fields support only "has" and "in".
func bodyMap(b *Body) fieldMap {
	names := lazyMap{types.NewStringStringMap(types.DefaultTypeAdapter, nil), sync.OnceValue(func() traits.Mapper {
		all := map[string]string{}
		if b != nil {
			for _, name := range b.fields.Names() {
				all[name] = ""
			}
		}
		return types.NewStringStringMap(types.DefaultTypeAdapter, all)
	})}
	return fieldMap{textMap{names, func(name string) (string, bool, error) {
		value, err := b.lookup(name)
		if err != nil {
			return "", true, err
		}
		return value, true, nil
	}}}
}

// A lazyMap builds its entries only for a condition that uses the whole map, because a JSON body
// can have thousands. textMap handles the lookups.
type lazyMap struct {
	traits.Mapper // empty
	whole         func() traits.Mapper
}

// Size implements traits.Sizer.
func (m lazyMap) Size() ref.Val { return m.whole().Size() }

// Iterator implements traits.Iterable.
func (m lazyMap) Iterator() traits.Iterator { return m.whole().Iterator() }

// Equal implements ref.Val.
func (m lazyMap) Equal(other ref.Val) ref.Val { return m.whole().Equal(other) }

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
