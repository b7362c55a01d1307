package cli

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// An enumError carries the allowed values.
type enumError struct {
	error
	words []string
}

func (e *enumError) Unwrap() error { return e.error }

// A validator is a flag value that can check text without storing it.
type validator interface{ validate(text string) error }

// EnumValues returns f's allowed values, or nil if f is not an enum.
func EnumValues(f *pflag.Flag) []string {
	v, ok := f.Value.(validator)
	if !ok {
		return nil
	}
	if e, ok := errors.AsType[*enumError](v.validate("?")); ok {
		return e.words
	}
	return nil
}

// A Suggester is a flag value that provides its own shell completions.
type Suggester interface {
	Suggest(p *Process, cmd *cobra.Command) []string
}

// prepareCompletion registers shell completions for flag values, and strips environment variable
// names from their descriptions.
func (p *Process) prepareCompletion(root *cobra.Command) error {
	var errs []error
	for _, c := range root.Commands() {
		errs = append(errs, p.prepareCompletion(c))
	}
	root.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if Annotation(f, InEnv) == "" {
			return
		}
		_, usage := pflag.UnquoteUsage(f)
		f.Usage, _, _ = strings.Cut(usage, " [$")
		if _, named := f.Annotations[cobra.BashCompFilenameExt]; named {
			return
		}
		offer := cobra.FixedCompletions(EnumValues(f), cobra.ShellCompDirectiveNoFileComp|cobra.ShellCompDirectiveKeepOrder)
		switch f.Value.Type() {
		case "file", "path":
			return
		case "folder":
			offer = cobra.FixedCompletions(nil, cobra.ShellCompDirectiveFilterDirs)
		}
		if o, ok := f.Value.(Suggester); ok {
			offer = func(cmd *cobra.Command, _ []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
				return o.Suggest(p, cmd), cobra.ShellCompDirectiveNoFileComp
			}
		}
		errs = append(errs, root.RegisterFlagCompletionFunc(f.Name, offer))
	})
	return errors.Join(errs...)
}
