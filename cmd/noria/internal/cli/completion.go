package cli

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// A notOneOf is the error for a text that is not one of the allowed words.
type notOneOf struct {
	error
	words []string
}

func (e *notOneOf) Unwrap() error { return e.error }

// tried is the interface of flag values that can validate a text without storing it.
type tried interface{ try(text string) error }

// WordsOf returns the allowed words of f, or nil if f accepts other texts.
func WordsOf(f *pflag.Flag) []string {
	v, ok := f.Value.(tried)
	if !ok {
		return nil
	}
	var e *notOneOf
	if errors.As(v.try("?"), &e) {
		return e.words
	}
	return nil
}

// An Offerer is a flag's value that finds its own completions.
type Offerer interface {
	Offer(p *Process, cmd *cobra.Command) []string
}

// prepareCompletion makes shells complete the values of flags: allowed words, names of nodes, folders and files. It
// removes the names of environment variables from the descriptions of flags.
func (p *Process) prepareCompletion(root *cobra.Command) error {
	var wrong []error
	for _, c := range root.Commands() {
		wrong = append(wrong, p.prepareCompletion(c))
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
		offer := cobra.FixedCompletions(WordsOf(f), cobra.ShellCompDirectiveNoFileComp|cobra.ShellCompDirectiveKeepOrder)
		switch f.Value.Type() {
		case "file", "path":
			return
		case "folder":
			offer = cobra.FixedCompletions(nil, cobra.ShellCompDirectiveFilterDirs)
		}
		if o, ok := f.Value.(Offerer); ok {
			offer = func(cmd *cobra.Command, _ []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
				return o.Offer(p, cmd), cobra.ShellCompDirectiveNoFileComp
			}
		}
		wrong = append(wrong, root.RegisterFlagCompletionFunc(f.Name, offer))
	})
	return errors.Join(wrong...)
}
