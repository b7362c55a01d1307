package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/noriahq/noria/internal/policy/strict"
)

// The annotations of a flag.
const (
	InEnv  = "noria_env"  // its environment variable
	InFile = "noria_file" // its configuration file field, if any
	IsPath = "noria_path" // set for file paths

	IsSecret = "noria_secret" // set if errors must not show its value

	InPlaceOf = "noria_in_place_of" // a flag that this one replaces; setting it on the command line disables this one's variable
)

// A Section groups flags under the variables NORIA_<SECTION>_<NAME> and a lowercase mapping in the
// configuration file.
type Section struct {
	Flags  *pflag.FlagSet
	Name   string
	InFile bool // whether configuration files have it
}

// Add defines --flag, called name within the section. Backquotes in usage mark the value's placeholder.
func (s Section) Add(flag, name, usage string, v pflag.Value) *pflag.Flag {
	f := s.Flags.VarPF(v, flag, "", "")
	env := "NORIA_" + strings.ToUpper(s.Name+"_"+name)
	f.Usage = usage + " [$" + env + "]"
	f.Annotations = map[string][]string{InEnv: {env}}
	if s.InFile {
		f.Annotations[InFile] = []string{s.Name + "." + name}
	}
	return f
}

// Toggle defines a boolean flag.
func (s Section) Toggle(flag, name, usage string, to *bool) {
	s.Add(flag, name, usage, Of(to, "bool", "false", parseBool)).NoOptDefVal = "true"
}

// Annotation returns f's annotation, "" if it has none.
func Annotation(f *pflag.Flag, name string) string {
	if a := f.Annotations[name]; len(a) == 1 {
		return a[0]
	}
	return ""
}

// FromEnv fills unset flags from the environment, then resolves dependent flags.
func (p *Process) FromEnv(cmd *cobra.Command) error {
	var errs []error
	typed := map[string]bool{}
	cmd.Flags().Visit(func(f *pflag.Flag) { typed[f.Name] = true })
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		env := Annotation(f, InEnv)
		text, ok := p.Env[env]
		if !ok || f.Changed || typed[Annotation(f, InPlaceOf)] {
			return
		}
		if err := cmd.Flags().Set(f.Name, text); err != nil {
			errs = append(errs, Usagef("%s is %s: %w", env, RedactedValue(f, text), UnwrapFlagError(err)))
		}
	})
	if err := errors.Join(append(errs, CheckSecretPaths(cmd.Flags(), ""))...); err != nil {
		return err
	}
	var err error
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if c, ok := f.Value.(Resolver); ok {
			err = errors.Join(err, c.Resolve(cmd.Context()))
		}
	})
	return err
}

// RedactedValue formats an invalid value of f for an error message.
func RedactedValue(f *pflag.Flag, text string) string {
	if Annotation(f, IsSecret) != "" {
		return fmt.Sprintf("a value of %d bytes (not shown)", len(text))
	}
	return strconv.Quote(strict.Shown(text))
}

// UnwrapFlagError removes pflag's prefix from err.
func UnwrapFlagError(err error) error {
	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		return invalid.Unwrap()
	}
	return err
}

// FlagError converts err to a usage error, with a suggestion for unknown flags.
func FlagError(cmd *cobra.Command, err error) error {
	var (
		unknown *pflag.NotExistError
		invalid *pflag.InvalidValueError
		missing *pflag.ValueRequiredError
	)
	switch {
	case errors.As(err, &unknown):
		name := unknown.GetSpecifiedName()
		if short := unknown.GetSpecifiedShortnames(); short != "" {
			return Usagef("unknown flag -%s%s\n%s", short, DidYouMean(short, flagNames(cmd), "--%s"), SeeHelp(cmd))
		}
		return Usagef("unknown flag --%s%s\n%s", name, DidYouMean(name, flagNames(cmd), "--%s"), SeeHelp(cmd))
	case errors.As(err, &invalid):
		return Usagef("--%s is %s: %w", invalid.GetFlag().Name, RedactedValue(invalid.GetFlag(), invalid.GetValue()), invalid.Unwrap())
	case errors.As(err, &missing):
		return Usagef("--%s requires a value\n%s", missing.GetSpecifiedName(), SeeHelp(cmd))
	}
	return Usagef("%w\n%s", err, SeeHelp(cmd))
}

func flagNames(cmd *cobra.Command) []string {
	var names []string
	add := func(f *pflag.Flag) { names = append(names, f.Name) }
	cmd.Flags().VisitAll(add)
	cmd.InheritedFlags().VisitAll(add)
	return names
}

// SeeHelp returns a sentence that points to the help of cmd.
func SeeHelp(cmd *cobra.Command) string {
	return fmt.Sprintf("Run \"%s --help\" for all options.", cmd.CommandPath())
}

// Path defines a file flag. Paths in a configuration file are relative to its directory.
func (s Section) Path(flag, name, usage string, to *string) {
	f := s.Add(flag, name, usage, Of(to, "file", "", Text))
	f.Annotations[IsPath] = []string{"true"}
}

// DidYouMean is [strict.DidYouMean].
func DidYouMean(word string, known []string, quote string) string {
	return strict.DidYouMean(word, known, quote)
}

// A Resolver is a flag value that depends on other flags. Resolve runs after all are set.
type Resolver interface {
	Resolve(ctx context.Context) error
}
