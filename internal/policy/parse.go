package policy

import (
	"errors"
	"slices"

	"github.com/noriahq/noria/internal/policy/strict"
)

// Sections returns the top-level sections that belong to a policy.
func Sections() []string { return fieldNames((&builder{policy: &Policy{}}).topFields()) }

// Parse reads a YAML policy. name is the file name for errors. The environment env overrides the
// file and supplies upstream keys. others lists NORIA_ variables that do not belong to the policy.
//
// The error joins up to 20 *Error values.
func Parse(name string, text []byte, env map[string]string, others ...string) (*Policy, error) {
	root, err := strict.Parse(text)
	if err != nil {
		return nil, convertErrors(name, err)
	}
	return Read(name, root, env, others...)
}

// Read is Parse for an already parsed file. root must contain only Sections; nil is an empty file.
func Read(name string, root *strict.Node, env map[string]string, others ...string) (*Policy, error) {
	return ReadFiles(strict.Files{{Name: name}}, root, env, others...)
}

// ReadFiles is Read for several files that strict.Join has merged.
func ReadFiles(files strict.Files, root *strict.Node, env map[string]string, others ...string) (*Policy, error) {
	all := build(files, root, env, others)
	if len(all.errs) == 0 { // an incomplete policy would cause false errors
		all.resolveAnonymous()
		all.checkGuards()
	}
	if err := all.joinErrors(); err != nil {
		return nil, err
	}
	return all.finish(), nil
}

// build reads the fields of a policy, and resolves the names in them.
func build(files strict.Files, root *strict.Node, env map[string]string, others []string) *builder {
	d := &decoder{files: files, root: root, environ: env, env: policyVariables(env), known: map[string]string{}}
	all := &builder{decoder: d, policy: &Policy{}}
	d.readFields(all.topFields(), root, nil)
	d.reportUnknown(others)
	all.checkSections()
	return all
}

// finish returns the policy, which has no errors.
func (a *builder) finish() *Policy {
	a.policy.Hash = a.canon.hash(slices.Concat(renderLines(a.lines), a.policy.defaultMatching(), a.policy.defaultReservations()))
	return a.policy
}

func renderLines(lines []func() string) []string {
	all := make([]string, 0, len(lines))
	for _, line := range lines {
		if text := line(); text != "" {
			all = append(all, text)
		}
	}
	return all
}

func convertErrors(name string, err error) error {
	all := []error{err}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		all = joined.Unwrap()
	}
	d := &decoder{files: strict.Files{{Name: name}}}
	for _, err := range all {
		if at, ok := errors.AsType[*strict.Error](err); ok {
			d.addError(position{line: at.Line, column: at.Column}, at.Err)
		} else {
			d.addError(position{}, err)
		}
	}
	return d.joinErrors()
}
