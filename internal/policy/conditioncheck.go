package policy

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"

	"github.com/noriahq/noria/internal/policy/strict"
)

// checkCondition parses and type-checks s. Errors are one line and start with a column.
func checkCondition(env *cel.Env, s string) (*cel.Ast, error) {
	parsed, issues := env.Parse(s)
	if issues.Err() != nil {
		return nil, issueError(issues.Errors()[0], "")
	}
	if err := checkNetworks(parsed.NativeRep()); err != nil {
		return nil, err
	}
	flattenBodyFields(parsed.NativeRep())
	checked, issues := env.Check(parsed)
	if issues.Err() == nil {
		return checked, nil
	}
	all := issues.Errors()
	for _, issue := range all {
		if strings.HasPrefix(issue.Message, "undeclared reference") { // other errors may follow from it
			return nil, unknownNameError(env, parsed.NativeRep(), *issue)
		}
	}
	if strings.Contains(all[0].Message, "net.CIDR") {
		return nil, fmt.Errorf(`%w; use cidr("10.0.0.0/8").containsIP(client.ip)`, issueError(all[0], ""))
	}
	return nil, issueError(all[0], "")
}

// issueError formats a compiler error. A non-empty text replaces its message.
func issueError(issue *cel.Error, text string) error {
	own, _, _ := strings.Cut(issue.Message, "\n")
	own, _, _ = strings.Cut(own, " expecting {") // the rest lists every grammar token
	if before, token, ok := strings.Cut(own, " '"); ok && strings.HasPrefix(own, "Syntax error") &&
		strings.ContainsAny(strings.TrimSuffix(token, "'"), `"'`) {
		own = strings.TrimSuffix(before, ":") + " " + redactLiterals(strings.TrimSuffix(token, "'"))
	}
	return fmt.Errorf("at %d: %s", max(issue.Location.Column()+1, 1), cmp.Or(text, own))
}

// literal matches a possibly unterminated quoted string.
var literal = regexp.MustCompile(`(?s)"(\\.|[^"\\])*"?|'(\\.|[^'\\])*'?`)

// redactLiterals masks quoted strings, which may be secrets.
func redactLiterals(s string) string {
	return literal.ReplaceAllStringFunc(s, func(text string) string {
		if quote := text[:1]; len(text) == 1 || !strings.HasSuffix(text, quote) {
			return quote + "..."
		}
		return text[:1] + "..." + text[:1]
	})
}

// unknownNameError explains an issue about an undeclared name.
func unknownNameError(env *cel.Env, tree *ast.AST, issue cel.Error) error {
	found := ast.MatchDescendants(ast.NavigateAST(tree), func(e ast.NavigableExpr) bool { return e.ID() == issue.ExprID })
	if len(found) == 0 {
		return issueError(&issue, "")
	}
	var first ast.Expr = found[0]
	for first.Kind() == ast.SelectKind { // CEL points at a dot of a dotted name
		first = first.AsSelect().Operand()
	}
	issue.Location = tree.SourceInfo().GetStartLocation(first.ID())
	return issueError(&issue, unknownName(env, found[0]))
}

// unknownName returns the error message for the undeclared name e.
func unknownName(env *cel.Env, e ast.NavigableExpr) string {
	if e.Kind() == ast.CallKind {
		name, known := e.AsCall().FunctionName(), functionNames(env)
		if slices.Contains(known, name) { // a macro in another form
			return name + " has the wrong arguments"
		}
		return fmt.Sprintf("unknown function %s: expected %s%s",
			strict.Clip(name), strings.Join(known, ", "), strict.DidYouMean(name, known, "%s"))
	}
	for parent, ok := e.Parent(); ok && parent.Kind() == ast.SelectKind; parent, ok = e.Parent() {
		e = parent
	}
	var names, shown []string
	for _, v := range variables() {
		names, shown = append(names, v.name), append(shown, v.name+v.index)
	}
	name := dottedName(e)
	first, _, _ := strings.Cut(name, ".")
	hint := cmp.Or(strict.DidYouMean(name, names, "%s"),
		strict.DidYouMean(strings.TrimPrefix(name, "request."), names, "%s"), strict.DidYouMean(first, names, "%s"))
	return fmt.Sprintf("unknown variable %s: expected a quoted string, or %s%s", strict.Clip(name), strings.Join(shown, ", "), hint)
}

func functionNames(env *cel.Env) []string {
	all := slices.Collect(maps.Keys(env.Functions()))
	for _, m := range env.Macros() {
		all = append(all, m.Function())
	}
	all = slices.DeleteFunc(all, func(name string) bool { return name == "in" || !unicode.IsLetter(rune(name[0])) })
	slices.Sort(all)
	return slices.Compact(all)
}

// dottedName returns e's text if it has the form a.b.c, and "" otherwise.
func dottedName(e ast.Expr) string {
	if e.Kind() != ast.SelectKind {
		return e.AsIdent()
	}
	if operand := dottedName(e.AsSelect().Operand()); operand != "" {
		return operand + "." + e.AsSelect().FieldName()
	}
	return ""
}

// checkNetworks validates literal arguments of network functions. CEL checks only direct arguments
// of ip and cidr, not lists as in ["10.0.0.0/8"].exists(n, cidr(n).containsIP(client.ip)).
func checkNetworks(tree *ast.AST) (err error) {
	scope{}.walk(tree.Expr(), func(e ast.Expr, s scope) {
		call := e.AsCall()
		if err != nil || len(call.Args()) != 1 {
			return
		}
		texts, _ := s.literals(call.Args()[0])
		for _, text := range texts {
			if argErr := checkNetworkArgument(call.FunctionName(), text); argErr != nil && err == nil {
				column := max(tree.SourceInfo().GetStartLocation(e.ID()).Column()+1, 1)
				err = fmt.Errorf("at %d: the argument of %s is %q: %w", column, call.FunctionName(), strict.Shown(text), argErr)
			}
		}
	})
	return err
}

func checkNetworkArgument(function, text string) error {
	ip, ipErr := netip.ParseAddr(text)
	switch function {
	case "ip", "containsIP":
		if ipErr != nil || ip.Zone() != "" || ip.Is4In6() {
			return errors.New("expected an address such as 192.0.2.7 or 2001:db8::1")
		}
	case "cidr", "containsCIDR":
		if ipErr == nil {
			return fmt.Errorf("expected a network such as %s", netip.PrefixFrom(ip.Unmap(), ip.Unmap().BitLen()))
		}
		if n, err := netip.ParsePrefix(text); err != nil || n.Addr().Is4In6() {
			return errors.New("expected a network such as 10.0.0.0/8 or fd00::/8")
		}
	}
	return nil
}
