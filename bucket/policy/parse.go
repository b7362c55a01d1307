package policy

import (
	"errors"

	"github.com/noriahq/noria/bucket/policy/strict"
)

// Sections returns the names of a policy's sections at the top level of a file. Other sections belong to other readers
// of the file.
func Sections() []string { return fieldNames((&draft{policy: &Policy{}}).topFields()) }

// Parse reads a policy from the YAML in text. name is the name of the file in errors. Variables in env, the environment
// of a process, take precedence over the file. The remaining arguments name variables with the prefix NORIA_ that do
// not belong to the policy. Routes take their keys from env too; see UpstreamKey.
//
// The error joins up to 20 errors, each of which is an *Error.
func Parse(name string, text []byte, env map[string]string, others ...string) (*Policy, error) {
	root, err := strict.Parse(text)
	if err != nil {
		return nil, convertErrors(name, err)
	}
	return Read(name, root, env, others...)
}

// Read is Parse for a file that was parsed before, for example because it also has sections of other readers. root must
// have only the sections in Sections. If root is nil, the file is empty, and variables may set the fields.
func Read(name string, root *strict.Node, env map[string]string, others ...string) (*Policy, error) {
	return ReadFiles(strict.Files{{Name: name}}, root, env, others...)
}

// ReadFiles is Read for several files that strict.Join has merged.
func ReadFiles(files strict.Files, root *strict.Node, env map[string]string, others ...string) (*Policy, error) {
	d := &decoder{files: files, root: root, environ: env, env: policyVariables(env), known: map[string]string{}}
	all := &draft{decoder: d, policy: &Policy{}}
	d.readFields(all.topFields(), root, nil)
	d.reportUnknown(others)
	all.checkSections()
	if err := d.joinErrors(); err != nil {
		return nil, err
	}
	all.policy.Hash = d.canon.hash(renderLines(d.lines))
	return all.policy, nil
}

// renderLines returns the lines of the canonical form, without the empty ones.
func renderLines(lines []func() string) []string {
	all := make([]string, 0, len(lines))
	for _, line := range lines {
		if text := line(); text != "" {
			all = append(all, text)
		}
	}
	return all
}

// convertErrors converts the errors of package strict to *Error.
func convertErrors(name string, err error) error {
	all := []error{err}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		all = joined.Unwrap()
	}
	d := &decoder{files: strict.Files{{Name: name}}}
	for _, err := range all {
		if at, ok := errors.AsType[*strict.Error](err); ok {
			d.addError(place{line: at.Line, column: at.Column}, at.Err)
		} else {
			d.addError(place{}, err)
		}
	}
	return d.joinErrors()
}
