package commands

import (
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
	inEnv  = "noria_env"  // its environment variable
	inFile = "noria_file" // its field in the configuration file, if it has one
	isPath = "noria_path" // set if its value is the path of a file

	isSecret = "noria_secret" // set if errors must not show its value

	inPlaceOf = "noria_in_place_of" // a flag that this one replaces; setting it on the command line disables this one's variable
)

// A section is a group of flags whose environment variables are NORIA_<SECTION>_<NAME>. In a configuration file it is a
// mapping with the section's name in small letters.
type section struct {
	flags *pflag.FlagSet
	name  string
	file  bool // whether configuration files have it
}

// add defines the flag --flag with the value v. The argument name is its name inside the section. In the usage text, backquotes
// mark the placeholder for the value.
func (s section) add(flag, name, usage string, v pflag.Value) *pflag.Flag {
	f := s.flags.VarPF(v, flag, "", "")
	env := "NORIA_" + strings.ToUpper(s.name+"_"+name)
	f.Usage = usage + " [$" + env + "]"
	f.Annotations = map[string][]string{inEnv: {env}}
	if s.file {
		f.Annotations[inFile] = []string{s.name + "." + name}
	}
	return f
}

// toggle defines a flag that needs no value.
func (s section) toggle(flag, name, usage string, to *bool) {
	s.add(flag, name, usage, of(to, "bool", "false", yesNo)).NoOptDefVal = "true"
}

// annotation returns f's annotation, "" if it has none.
func annotation(f *pflag.Flag, name string) string {
	if a := f.Annotations[name]; len(a) == 1 {
		return a[0]
	}
	return ""
}

// fromEnv sets flags of cmd from the environment, except for those that the command line sets. Then it completes flags that
// depend on others.
func (p *process) fromEnv(cmd *cobra.Command) error {
	var wrong []error
	typed := map[string]bool{}
	cmd.Flags().Visit(func(f *pflag.Flag) { typed[f.Name] = true })
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		env := annotation(f, inEnv)
		text, ok := p.env[env]
		if !ok || f.Changed || typed[annotation(f, inPlaceOf)] {
			return
		}
		if err := cmd.Flags().Set(f.Name, text); err != nil {
			wrong = append(wrong, usagef("%s is %s: %w", env, shownValue(f, text), want(err)))
		}
	})
	if err := errors.Join(append(wrong, misplacedFlags(cmd.Flags(), ""))...); err != nil {
		return err
	}
	var err error
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if c, ok := f.Value.(completer); ok {
			err = errors.Join(err, c.complete(cmd.Context()))
		}
	})
	return err
}

// shownValue formats text, an invalid value of f, for an error message. It hides secrets.
func shownValue(f *pflag.Flag, text string) string {
	if annotation(f, isSecret) != "" {
		return fmt.Sprintf("a text of %d bytes, which is not shown", len(text))
	}
	return strconv.Quote(strict.Shown(text))
}

// want returns the message of the flag's parser in err, without the prefix that pflag adds.
func want(err error) error {
	var invalid *pflag.InvalidValueError
	if errors.As(err, &invalid) {
		return invalid.Unwrap()
	}
	return err
}

// flagError turns err, an error about the command line, into a usage error. For an unknown flag it suggests the most similar one.
func flagError(cmd *cobra.Command, err error) error {
	var (
		unknown *pflag.NotExistError
		invalid *pflag.InvalidValueError
		missing *pflag.ValueRequiredError
	)
	switch {
	case errors.As(err, &unknown):
		name := unknown.GetSpecifiedName()
		if short := unknown.GetSpecifiedShortnames(); short != "" {
			return usagef("unknown flag -%s%s\n%s", short, didYouMean(short, flagNames(cmd), "--%s"), seeHelp(cmd))
		}
		return usagef("unknown flag --%s%s\n%s", name, didYouMean(name, flagNames(cmd), "--%s"), seeHelp(cmd))
	case errors.As(err, &invalid):
		return usagef("--%s is %s: %w", invalid.GetFlag().Name, shownValue(invalid.GetFlag(), invalid.GetValue()), invalid.Unwrap())
	case errors.As(err, &missing):
		return usagef("--%s has no value\n%s", missing.GetSpecifiedName(), seeHelp(cmd))
	}
	return usagef("%w\n%s", err, seeHelp(cmd))
}

// flagNames returns the names of cmd's flags.
func flagNames(cmd *cobra.Command) []string {
	var names []string
	add := func(f *pflag.Flag) { names = append(names, f.Name) }
	cmd.Flags().VisitAll(add)
	cmd.InheritedFlags().VisitAll(add)
	return names
}

// seeHelp returns a sentence that points to the help of cmd.
func seeHelp(cmd *cobra.Command) string {
	return fmt.Sprintf("Run \"%s --help\" for all options.", cmd.CommandPath())
}

// path defines the flag --flag, whose value is the path of a file. In a configuration file, the path is relative to
// that file's folder.
func (s section) path(flag, name, usage string, to *string) {
	f := s.add(flag, name, usage, of(to, "file", "", text))
	f.Annotations[isPath] = []string{"true"}
}
