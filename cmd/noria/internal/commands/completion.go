package commands

import (
	"cmp"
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

// wordsOf returns the allowed words of f, or nil if f accepts other texts.
func wordsOf(f *pflag.Flag) []string {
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

// offerNodes completes the names of the nodes in the folder of --secure, which a flag or its variable sets.
func (p *process) offerNodes(cmd *cobra.Command, _ []string, _ string) (names []cobra.Completion, _ cobra.ShellCompDirective) {
	if f := cmd.Flag("secure"); f != nil {
		for _, h := range homesIn(cmp.Or(f.Value.String(), p.env[annotation(f, inEnv)])) {
			names = append(names, h.name)
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

// prepareCompletion makes shells complete the values of flags: allowed words, names of nodes, folders and files. It
// removes the names of environment variables from the descriptions of flags.
func (p *process) prepareCompletion(root *cobra.Command) error {
	var wrong []error
	for _, c := range root.Commands() {
		wrong = append(wrong, p.prepareCompletion(c))
	}
	root.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if annotation(f, inEnv) == "" {
			return
		}
		_, usage := pflag.UnquoteUsage(f)
		f.Usage, _, _ = strings.Cut(usage, " [$")
		if _, named := f.Annotations[cobra.BashCompFilenameExt]; named {
			return
		}
		offer := cobra.FixedCompletions(wordsOf(f), cobra.ShellCompDirectiveNoFileComp|cobra.ShellCompDirectiveKeepOrder)
		switch f.Value.Type() {
		case "file", "path":
			return
		case "folder":
			offer = cobra.FixedCompletions(nil, cobra.ShellCompDirectiveFilterDirs)
		case "node":
			offer = p.offerNodes
		}
		wrong = append(wrong, root.RegisterFlagCompletionFunc(f.Name, offer))
	})
	return errors.Join(wrong...)
}
