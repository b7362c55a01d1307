package policy

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/ext"
	"cel.dev/cel-go/interpreter"
)

// maxCost is the CEL cost limit per evaluation.
const maxCost = 10_000

// A condition is a CEL expression that selects requests for a limit or for low priority.
type condition struct {
	owner   string // such as "limit user"
	text    string
	env     *cel.Env
	tree    *ast.AST // type-checked
	program cel.Program
	uses    []string               // the body-derived attributes that it reads
	logged  [numCauses]atomic.Bool // by cause: LogLevel has seen such a failure
	models  modelLiterals

	spellings
}

func (p *Policy) conditions() (all []*condition) {
	for _, l := range p.Limits {
		all = append(all, l.when)
	}
	for _, s := range p.Schedulers {
		all = append(all, s.low)
	}
	return slices.DeleteFunc(all, func(c *condition) bool { return c == nil })
}

// usesAttribute reports whether c reads the named body-derived attribute.
func (c *condition) usesAttribute(name string) bool { return c != nil && slices.Contains(c.uses, name) }

// reads reports whether c uses the named variable.
func (c *condition) reads(variable string) bool {
	for _, ref := range c.tree.ReferenceMap() {
		if ref.Name == variable || ref.Name == fullAddress && variable == "client.ip" {
			return true
		}
	}
	return false
}

// String returns the text of c.
func (c *condition) String() string {
	if c == nil {
		return ""
	}
	return c.text
}

func newCELEnv() (*cel.Env, error) {
	options := []cel.EnvOption{
		cel.ParserExpressionSizeLimit(maxValue),
		ext.Network(ext.NetworkVersion(ext.Version1)),
		cel.Variable(fullAddress, cel.StringType),
		cel.Macros(
			cel.GlobalMacro(operators.Has, 1, hasAsIn),
			cel.GlobalMacro("ip", 1, withFullAddress("ip")),
			cel.ReceiverMacro("containsIP", 1, withFullAddress("containsIP")),
		),
	}
	for _, v := range variables() {
		options = append(options, cel.Variable(v.name, v.kind))
	}
	return cel.NewEnv(options...)
}

// hasAsIn expands has(m.name) to "name" in m. CEL's own has would always be true, because a textMap finds every key.
func hasAsIn(f cel.MacroExprFactory, _ ast.Expr, args []ast.Expr) (ast.Expr, *cel.Error) {
	if args[0].Kind() != ast.SelectKind {
		return nil, f.NewError(args[0].ID(), `invalid argument to has(), expected has(header.NAME) or "NAME" in header`)
	}
	s := args[0].AsSelect()
	return f.NewCall(operators.In, f.NewLiteral(types.String(s.FieldName())), s.Operand()), nil
}

// withFullAddress returns a macro that replaces the argument client.ip, which is masked to
// Policy.IPv6Bits, with the full address.
func withFullAddress(function string) cel.MacroFactory {
	return func(f cel.MacroExprFactory, target ast.Expr, args []ast.Expr) (ast.Expr, *cel.Error) {
		switch {
		case dottedName(args[0]) != "client.ip":
			return nil, nil // no expansion
		case target == nil:
			return f.NewCall(function, f.NewIdent(fullAddress)), nil
		}
		return f.NewMemberCall(function, target, f.NewIdent(fullAddress)), nil
	}
}

func (a *builder) conditionParser(kind, name string) func(string) (*condition, error) {
	return func(s string) (*condition, error) { return a.compileCondition(kind+" "+name, s) }
}

func (a *builder) compileCondition(owner, s string) (*condition, error) {
	if a.celEnv == nil {
		env, err := newCELEnv()
		if err != nil {
			return nil, err
		}
		a.celEnv = env
	}
	tree, err := checkCondition(a.celEnv, s)
	if err != nil {
		return nil, fmt.Errorf("invalid CEL condition: %w", err)
	}
	if tree.OutputType() != cel.BoolType {
		return nil, fmt.Errorf("expected a boolean CEL condition, found type %s", tree.OutputType())
	}
	program, err := a.celEnv.Program(tree, cel.CostLimit(maxCost), cel.EvalOptions(cel.OptOptimize))
	if err != nil {
		return nil, fmt.Errorf("invalid CEL condition: %w", err)
	}
	c := &condition{owner: owner, text: s, env: a.celEnv, tree: tree.NativeRep(), program: program}
	for _, ref := range c.tree.ReferenceMap() {
		if ref.Name == attributeNames()[partModel] || ref.Name == mcpToolName || ref.Name == mcpMethodName || ref.Name == bodyVariable {
			c.uses = append(c.uses, ref.Name)
		}
	}
	c.spellings, c.models = spellingsOf(c), modelLiteralsOf(c, a.policy)
	return c, nil
}

// eval takes q by value so that requests without conditions do not escape to the heap.
func (c *condition) eval(q request) (bool, error) {
	got, _, err := c.program.Eval(&q)
	if is, ok := got.(types.Bool); ok && err == nil {
		return bool(is), nil
	}
	if invalid, ok := errors.AsType[*BodyError](err); ok {
		return false, invalid
	}
	f := &evalError{condition: c, cause: badValue}
	if errors.Is(err, errAmbiguous) {
		f.cause = ambiguousValue
	} else if errors.As(err, new(interpreter.EvalCancelledError)) {
		f.cause = tooCostly
	}
	return false, f
}

// Excludes reports whether the known variables alone make l's condition false. Values are strings,
// bools or, for identity.attributes, a map[string]string.
func (l *Limit) Excludes(known map[string]any) bool {
	if l.when == nil {
		return false
	}
	values := maps.Clone(known)
	for name, value := range known {
		if texts, is := value.(map[string]string); is {
			values[name] = textMap{Mapper: types.NewStringStringMap(types.DefaultTypeAdapter, texts)}
		}
	}
	got, _, err := l.when.program.Eval(values) // a missing variable is an error, unless the result does not depend on it
	return err == nil && got == types.False
}

// An evalError is a failed evaluation. It omits CEL's error, which may quote a secret.
type evalError struct {
	condition *condition
	cause     int
}

const (
	badValue = iota
	ambiguousValue
	tooCostly
	numCauses
)

// Error implements error.
func (f *evalError) Error() string {
	return fmt.Sprintf("condition of %s: %s", f.condition.owner, [numCauses]string{
		badValue:       `an operation is undefined for a request value, such as int(""); check the value first`,
		ambiguousValue: errAmbiguous.Error(),
		tooCostly:      fmt.Sprintf("evaluation exceeded %d steps; simplify the condition, or check size() first", maxCost),
	}[f.cause])
}

// LogLevel returns the log level for an error from matching limits (Route.Meet) or scheduling
// (Route.Place): slog.LevelWarn once per condition and cause, then slog.LevelDebug, so clients
// cannot flood the log. It is safe for concurrent use.
func LogLevel(err error) slog.Level {
	level := slog.LevelDebug
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, one := range joined.Unwrap() {
			level = max(level, LogLevel(one))
		}
	} else if f := (*evalError)(nil); errors.As(err, &f) && !f.condition.logged[f.cause].Swap(true) {
		level = slog.LevelWarn
	}
	return level
}
