package policy

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/google/cel-go/cel"
	"github.com/google/cel-go/common/ast"
	"github.com/google/cel-go/common/operators"
	"github.com/google/cel-go/common/types"
	"github.com/google/cel-go/ext"
	"github.com/google/cel-go/interpreter"
)

// maxCost is the maximum cost of evaluating a condition once, in CEL's units.
const maxCost = 10_000

// A condition selects the requests to which a limit applies, or those that have low priority.
type condition struct {
	owner   string // such as "limit user"
	text    string
	env     *cel.Env
	tree    *ast.AST // checked
	program cel.Program
	uses    []string            // names of the attributes in the condition that come from the body
	logged  [causes]atomic.Bool // by cause: LogLevel has seen such a failure
}

// conditions returns the conditions of p's limits and schedulers.
func (p *Policy) conditions() (all []*condition) {
	for _, l := range p.Limits {
		all = append(all, l.when)
	}
	for _, s := range p.Schedulers {
		all = append(all, s.low)
	}
	return slices.DeleteFunc(all, func(c *condition) bool { return c == nil })
}

// usesAttribute reports whether c uses the attribute called name, which comes from the body.
func (c *condition) usesAttribute(name string) bool { return c != nil && slices.Contains(c.uses, name) }

// String returns the text of c.
func (c *condition) String() string {
	if c == nil {
		return ""
	}
	return c.text
}

// newEnvironment returns the environment of conditions: the attributes of a request, CEL's own functions, and its library
// for networks.
func newEnvironment() (*cel.Env, error) {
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

// withFullAddress returns a macro that passes the client's whole address to function in place of client.ip, which is cut to
// Policy.IPv6Bits.
func withFullAddress(function string) cel.MacroFactory {
	return func(f cel.MacroExprFactory, target ast.Expr, args []ast.Expr) (ast.Expr, *cel.Error) {
		switch {
		case dottedName(args[0]) != "client.ip":
			return nil, nil // leaves the call as it is
		case target == nil:
			return f.NewCall(function, f.NewIdent(fullAddress)), nil
		}
		return f.NewMemberCall(function, target, f.NewIdent(fullAddress)), nil
	}
}

// conditionParser returns a parser for the condition of the limit or scheduler with the given name.
func (a *draft) conditionParser(kind, name string) func(string) (*condition, error) {
	return func(s string) (*condition, error) { return a.compileCondition(kind+" "+name, s) }
}

// compileCondition compiles the condition s.
func (a *draft) compileCondition(owner, s string) (*condition, error) {
	if a.words == nil {
		env, err := newEnvironment()
		if err != nil {
			return nil, err
		}
		a.words = env
	}
	tree, err := checkCondition(a.words, s)
	if err != nil {
		return nil, fmt.Errorf("invalid CEL condition: %w", err)
	}
	if tree.OutputType() != cel.BoolType {
		return nil, fmt.Errorf("expected a boolean CEL condition, found type %s", tree.OutputType())
	}
	program, err := a.words.Program(tree, cel.CostLimit(maxCost), cel.EvalOptions(cel.OptOptimize))
	if err != nil {
		return nil, fmt.Errorf("invalid CEL condition: %w", err)
	}
	c := &condition{owner: owner, text: s, env: a.words, tree: tree.NativeRep(), program: program}
	for _, ref := range c.tree.ReferenceMap() {
		if ref.Name == attributes()[partModel] || ref.Name == mcpToolName || ref.Name == mcpMethodName || ref.Name == bodyVariable {
			c.uses = append(c.uses, ref.Name)
		}
	}
	return c, nil
}

// holdsFor reports whether c is true for q. q is a copy, so that requests without conditions are not allocated
// on the heap.
func (c *condition) holdsFor(q request) (bool, error) {
	got, _, err := c.program.Eval(&q)
	if is, ok := got.(types.Bool); ok && err == nil {
		return bool(is), nil
	}
	if invalid, ok := errors.AsType[*BodyError](err); ok {
		return false, invalid
	}
	f := &failure{condition: c, cause: badValue}
	if errors.Is(err, errAmbiguous) {
		f.cause = ambiguousValue
	} else if errors.As(err, new(interpreter.EvalCancelledError)) {
		f.cause = tooCostly
	}
	return false, f
}

// Excludes reports whether l's condition is false for all requests whose variables have the given values, whatever the other
// variables are. A value is a string, a bool, or for identity.attributes a map[string]string.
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

// A failure is the error of a condition that cannot be evaluated. It omits CEL's error, which may quote a secret in the request.
type failure struct {
	condition *condition
	cause     int
}

// The causes of failures.
const (
	badValue = iota
	ambiguousValue
	tooCostly
	causes // their number
)

// Error implements error.
func (f *failure) Error() string {
	return fmt.Sprintf("condition of %s: %s", f.condition.owner, [causes]string{
		badValue:       `an operation is undefined for a request value, such as int(""); check the value first`,
		ambiguousValue: errAmbiguous.Error(),
		tooCostly:      fmt.Sprintf("evaluation exceeded %d steps; simplify the condition, or check size() first", maxCost),
	}[f.cause])
}

// LogLevel returns the level at which to log err, an error of Meet or Place. It returns slog.LevelWarn once for each condition of a
// Policy and each cause, and slog.LevelDebug afterwards, so that clients cannot fill the log. It is safe for concurrent use.
func LogLevel(err error) slog.Level {
	level := slog.LevelDebug
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, one := range joined.Unwrap() {
			level = max(level, LogLevel(one))
		}
	} else if f := (*failure)(nil); errors.As(err, &f) && !f.condition.logged[f.cause].Swap(true) {
		level = slog.LevelWarn
	}
	return level
}
