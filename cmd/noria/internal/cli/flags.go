package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/noriahq/noria/bucket/policy/strict"
)

// The annotations of a flag.
const (
	InEnv  = "noria_env"  // its environment variable
	InFile = "noria_file" // its field in the configuration file, if it has one
	IsPath = "noria_path" // set if its value is the path of a file

	IsSecret = "noria_secret" // set if errors must not show its value

	InPlaceOf = "noria_in_place_of" // a flag that this one replaces; setting it on the command line disables this one's variable
)

// A Section is a group of flags whose environment variables are NORIA_<SECTION>_<NAME>. In a configuration file it is a
// mapping with the section's name in small letters.
type Section struct {
	Flags  *pflag.FlagSet
	Name   string
	InFile bool // whether configuration files have it
}

// Add defines the flag --flag with the value v. The argument name is its name inside the section. In the usage text, backquotes
// mark the placeholder for the value.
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

// Toggle defines a flag that needs no value.
func (s Section) Toggle(flag, name, usage string, to *bool) {
	s.Add(flag, name, usage, Of(to, "bool", "false", yesNo)).NoOptDefVal = "true"
}

// Annotation returns f's annotation, "" if it has none.
func Annotation(f *pflag.Flag, name string) string {
	if a := f.Annotations[name]; len(a) == 1 {
		return a[0]
	}
	return ""
}

// FromEnv sets flags of cmd from the environment, except for those that the command line sets. Then it completes flags that
// depend on others.
func (p *Process) FromEnv(cmd *cobra.Command) error {
	var wrong []error
	typed := map[string]bool{}
	cmd.Flags().Visit(func(f *pflag.Flag) { typed[f.Name] = true })
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		env := Annotation(f, InEnv)
		text, ok := p.Env[env]
		if !ok || f.Changed || typed[Annotation(f, InPlaceOf)] {
			return
		}
		if err := cmd.Flags().Set(f.Name, text); err != nil {
			wrong = append(wrong, Usagef("%s is %s: %w", env, ShownValue(f, text), FlagProblem(err)))
		}
	})
	if err := errors.Join(append(wrong, MisplacedFlags(cmd.Flags(), ""))...); err != nil {
		return err
	}
	var err error
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if c, ok := f.Value.(Completer); ok {
			err = errors.Join(err, c.Complete(cmd.Context()))
		}
	})
	return err
}

// ShownValue formats text, an invalid value of f, for an error message. It hides secrets.
func ShownValue(f *pflag.Flag, text string) string {
	if Annotation(f, IsSecret) != "" {
		return fmt.Sprintf("a value of %d bytes (not shown)", len(text))
	}
	return strconv.Quote(strict.Shown(text))
}

// FlagProblem returns the message of the flag's parser in err, without the prefix that pflag adds.
func FlagProblem(err error) error {
	var invalid *pflag.InvalidValueError
	if errors.As(err, &invalid) {
		return invalid.Unwrap()
	}
	return err
}

// FlagError turns err, an error about the command line, into a usage error. For an unknown flag it suggests the most similar one.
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
		return Usagef("--%s is %s: %w", invalid.GetFlag().Name, ShownValue(invalid.GetFlag(), invalid.GetValue()), invalid.Unwrap())
	case errors.As(err, &missing):
		return Usagef("--%s requires a value\n%s", missing.GetSpecifiedName(), SeeHelp(cmd))
	}
	return Usagef("%w\n%s", err, SeeHelp(cmd))
}

// flagNames returns the names of cmd's flags.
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

// Path defines the flag --flag, whose value is the path of a file. In a configuration file, the path is relative to
// that file's folder.
func (s Section) Path(flag, name, usage string, to *string) {
	f := s.Add(flag, name, usage, Of(to, "file", "", Text))
	f.Annotations[IsPath] = []string{"true"}
}

// DidYouMean returns ", did you mean X?", where X is the known word that is most similar to the given one. It returns "" if none
// is similar. The argument quote is the format string for X.
func DidYouMean(word string, known []string, quote string) string {
	return strict.DidYouMean(word, known, quote)
}

// A Completer is the value of a flag that depends on other flags. Complete is called after all flags are set.
type Completer interface {
	Complete(ctx context.Context) error
}
