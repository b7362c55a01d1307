package chaos

import (
	"bytes"
	"embed"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"

	"github.com/noriahq/noria/internal/textfile"
)

// maxFile is in bytes. maxDepth bounds bracket nesting, in which the parser is quadratic.
const (
	maxFile  = 1 << 20
	maxDepth = 100
)

// Parse parses and validates a YAML plan, with the defaults of New. Errors name the line. For cuts,
// see Plan.Check.
func Parse(b []byte, cuts bool) (Plan, error) {
	b = textfile.UTF8(b)
	if err := checkSize(b); err != nil {
		return Plan{}, err
	}
	file, err := parser.ParseBytes(b, 0)
	if err != nil {
		return Plan{}, decodeError(b, err)
	}
	if err := checkDocuments(file); err != nil {
		return Plan{}, err
	}
	p, err := decode(b)
	if err != nil {
		return Plan{}, err
	}
	invalid := p.validate(cuts)
	if len(invalid) == 0 {
		return p.withDefaults(), nil
	}
	var all []error
	for _, f := range invalid {
		all = append(all, fmt.Errorf("%s%s: %w", lineOf(file, f.field), f.field, f.err))
	}
	return Plan{}, errors.Join(all...)
}

// plans has the built-in plans.
//
//go:embed plans/*.yaml
var plans embed.FS

// BuiltIn returns the YAML of the built-in plan with the given name, such as "budgets". If there is
// none, the error lists the names.
func BuiltIn(name string) ([]byte, error) {
	if b, err := plans.ReadFile("plans/" + name + ".yaml"); err == nil {
		return b, nil
	}
	return nil, fmt.Errorf("the built-in plans are %s", strings.Join(BuiltInNames(), ", "))
}

// BuiltInNames returns the names of the built-in plans, sorted. The first line of each is a comment that summarizes it.
func BuiltInNames() (names []string) {
	files, _ := plans.ReadDir("plans") // the directory is embedded
	for _, f := range files {
		names = append(names, strings.TrimSuffix(f.Name(), ".yaml"))
	}
	return names
}

func decode(b []byte) (p Plan, err error) {
	defer func() {
		if wrong := recover(); wrong != nil { // the YAML library panics on some rare invalid files
			err = fmt.Errorf("not a plan: %v", wrong)
		}
	}()
	p = New()
	if err := yaml.NewDecoder(bytes.NewReader(b), yaml.Strict()).Decode(&p); err != nil && !errors.Is(err, io.EOF) {
		return Plan{}, decodeError(b, err)
	}
	return p, nil
}

func checkDocuments(file *ast.File) error {
	var unsupported unsupportedSyntax
	documents := 0
	for _, doc := range file.Docs {
		if doc.Body == nil || doc.Body.Type() == ast.CommentGroupType {
			continue
		}
		documents++
		if documents > 1 {
			return errors.New("found a second YAML document after the plan, expected only one")
		}
		ast.Walk(&unsupported, doc.Body)
	}
	return unsupported.err
}

// An unsupportedSyntax visitor detects anchors, aliases and tags.
type unsupportedSyntax struct{ err error }

// Visit implements ast.Visitor.
func (r *unsupportedSyntax) Visit(n ast.Node) ast.Visitor {
	switch n.Type() {
	case ast.AnchorType, ast.AliasType, ast.TagType, ast.MergeKeyType:
		if r.err == nil {
			r.err = fmt.Errorf("line %d: anchors, aliases and tags are not supported", n.GetToken().Position.Line)
		}
		return nil
	default:
		return r
	}
}

// YAML returns p in the format of Parse.
func (p Plan) YAML() ([]byte, error) { return yaml.MarshalWithOptions(p, yaml.IndentSequence(true)) }

// checkSize returns an error if parsing b could take much time or memory.
func checkSize(b []byte) error {
	if len(b) > maxFile {
		return fmt.Errorf("plan is larger than %d bytes", maxFile)
	}
	depth := 0
	for i, c := range b {
		switch c {
		case '[', '{':
			depth++
		case ']', '}':
			depth = max(0, depth-1)
		}
		if depth > maxDepth {
			return fmt.Errorf("line %d: brackets are nested more than %d deep", 1+bytes.Count(b[:i], []byte("\n")), maxDepth)
		}
	}
	return nil
}

// decodeError returns err with its line, and with a suggestion for a misspelled field.
func decodeError(b []byte, err error) error {
	var unknown *yaml.UnknownFieldError
	if errors.As(err, &unknown) && unknown.GetToken() != nil {
		field := unknown.GetToken().Value
		if what := textfile.SlipOf(field); what != "" {
			return fmt.Errorf("line %d: %s", unknown.GetToken().Position.Line, what)
		}
		return fmt.Errorf("line %d: unknown field %q%s", unknown.GetToken().Position.Line, truncate(field), didYouMean(field, fieldNames()))
	}
	var wrong yaml.Error
	if errors.As(err, &wrong) && wrong.GetToken() != nil && wrong.GetToken().Position != nil {
		line := wrong.GetToken().Position.Line
		for i, text := range strings.Split(string(b), "\n") {
			if what, _ := textfile.Slip(text); what != "" && (i+1 == line || i == line) {
				return fmt.Errorf("line %d: %s", i+1, what)
			}
		}
		return fmt.Errorf("line %d: %s", wrong.GetToken().Position.Line, plainMessage(wrong.GetMessage()))
	}
	first, _, _ := strings.Cut(err.Error(), "\n")
	if _, text, ok := strings.Cut(first, "time: invalid duration "); ok { // the only error without a position
		text = strings.Trim(text, `"`)
		before, _, _ := bytes.Cut(b, []byte(text))
		return fmt.Errorf("line %d: %q is not a duration, expected a value such as 5s", 1+bytes.Count(before, []byte("\n")), truncate(text))
	}
	return errors.New(first)
}

// plainMessage returns the decoder's message without Go's names of types.
func plainMessage(message string) string {
	message, _, _ = strings.Cut(message, "\n")
	value, kind, ok := strings.Cut(message, " into Go ")
	switch {
	case ok && strings.Contains(kind, "time.Duration"):
		return "expected a duration with its unit, such as 5s"
	case ok && strings.HasSuffix(kind, "string"):
		return value + ": expected a string"
	case ok:
		return value + ": expected a number"
	}
	return message
}

func fieldNames() []string {
	var all []string
	for _, t := range []reflect.Type{reflect.TypeFor[Plan](), reflect.TypeFor[Limit](), reflect.TypeFor[Step](), reflect.TypeFor[Surge]()} {
		for field := range t.Fields() {
			if name, _, _ := strings.Cut(field.Tag.Get("yaml"), ","); name != "" {
				all = append(all, name)
			}
		}
	}
	return all
}

// lineOf returns the line of field, or of the nearest enclosing mapping, as the beginning of a message.
func lineOf(file *ast.File, field string) string {
	for field != "" {
		path, err := yaml.PathString("$." + quoteHyphens(field))
		if err == nil {
			if node, err := path.FilterFile(file); err == nil && node != nil && node.GetToken() != nil {
				return fmt.Sprintf("line %d: ", node.GetToken().Position.Line)
			}
		}
		cut := strings.LastIndexAny(field, ".[")
		field = field[:max(cut, 0)]
	}
	return ""
}

func quoteHyphens(field string) string {
	return strings.ReplaceAll(field, "holder-of", "'holder-of'")
}
