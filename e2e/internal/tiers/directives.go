package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// tierNames lists the tiers. The Makefile runs all but the last.
const tierNames = "unit smoke slow realtime process long interop manual"

var testName = regexp.MustCompile(`^(Test|Fuzz|Example)(\P{Ll}|$)`)

// A declaration has the directives that apply to one test.
type declaration struct {
	tier    string
	race    string // the race detector's run that has the test: on for the gate's, long for that of test-all, or off
	maySkip bool
}

func checkTier(name string) error {
	if !slices.Contains(strings.Fields(tierNames), name) {
		return fmt.Errorf("unknown tier %q: want one of: %s", name, tierNames)
	}
	return nil
}

// with returns d, changed by the directives in a doc comment, which may be nil.
func (d declaration) with(doc *ast.CommentGroup) (declaration, error) {
	if doc == nil {
		return d, nil
	}
	for _, c := range doc.List {
		directive, ok := strings.CutPrefix(c.Text, "//test:")
		if !ok {
			continue
		}
		switch name, value, _ := strings.Cut(directive, " "); {
		case name == "tier":
			if err := checkTier(value); err != nil {
				return d, err
			}
			d.tier = value
		case name == "race" && (value == "on" || value == "long" || value == "off"):
			d.race = value
		case name == "mayskip" && value != "":
			d.maySkip = true
		default:
			return d, fmt.Errorf("invalid directive %q: want tier NAME, race on|long|off, or mayskip REASON", c.Text)
		}
	}
	if d.tier == "realtime" && d.race != "on" {
		return d, errors.New("tier realtime runs only under the race detector: use tier process")
	}
	return d, nil
}

// readDeclarations returns the declaration of each test, fuzz target and example in the named files of dir.
func readDeclarations(dir string, names []string) (map[string]declaration, error) {
	defaults, positions := declaration{tier: "unit", race: "on"}, token.NewFileSet()
	var decls []ast.Decl
	for _, name := range names {
		file, err := parser.ParseFile(positions, filepath.Join(dir, name), nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		if defaults, err = defaults.with(file.Doc); err != nil {
			return nil, fmt.Errorf("%s: %w", positions.Position(file.Pos()), err)
		}
		decls = append(decls, file.Decls...)
	}
	tests := map[string]declaration{}
	for _, decl := range decls {
		f, ok := decl.(*ast.FuncDecl)
		if !ok || f.Recv != nil || !testName.MatchString(f.Name.Name) || f.Name.Name == "TestMain" {
			continue
		}
		var err error
		if tests[f.Name.Name], err = defaults.with(f.Doc); err != nil {
			return nil, fmt.Errorf("%s: %w", positions.Position(f.Pos()), err)
		}
	}
	return tests, nil
}
