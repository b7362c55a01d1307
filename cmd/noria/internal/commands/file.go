package commands

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/bucket/policy/strict"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// contents are everything that a configuration file can have.
type contents struct {
	settings []setting      // the settings that flags can set too
	policy   *policy.Policy // nil if the file has no section of a policy
	doubts   []string       // warnings about files in the wrong folder
	text     configText     // the text of all files that were read
}

// fromFile is like fromText, for the file or folder at path. If path is a file, b has its contents.
func fromFile(flags *pflag.FlagSet, path string, b []byte, env map[string]string) (contents, error) {
	c, err := textOf(path, b)
	if err != nil {
		return contents{}, err
	}
	return fromText(flags, c, env)
}

// fromText sets flags from the YAML in c, unless the command line or the environment has set them. It also reads the
// policy in c, whose fields env can override. The error lists everything that is wrong in c, even in values that are
// overridden. flags must have been defined by addSettings.
func fromText(flags *pflag.FlagSet, c configText, env map[string]string) (contents, error) {
	parsed, err := parseConfig(c)
	if err != nil {
		return contents{}, inFileError(parsed.files, err)
	}
	read, err := policy.ReadFiles(parsed.files, parsed.rules, env, variables()...)
	if wrong := errors.Join(try(parsed.files, parsed.settings), err); wrong != nil {
		return contents{}, &cli.Exit{Status: cli.StatusUsage, Err: wrong}
	}
	in, known := contents{settings: parsed.settings, text: c}, fileFlags(flags)
	for _, s := range parsed.settings {
		f := known[s.field]
		if f.Changed {
			continue
		}
		file, _ := parsed.files.At(s.line)
		for i, value := range s.values {
			if path, ok := strings.CutPrefix(value, "file://"); ok && f.Name == flagJoin {
				path, doubt := beside(file, path, true)
				s.values[i], in.doubts = "file://"+path, appendDoubt(in.doubts, s.field, doubt)
			}
		}
		if err := s.set(f); err != nil {
			return contents{}, inFileError(parsed.files, err)
		}
		if cli.Annotation(f, cli.IsPath) == "" {
			continue
		}
		path, doubt := beside(file, s.values[0], cli.Annotation(f, wasElsewhere) != "")
		if err := f.Value.Set(path); err != nil {
			return contents{}, inFileError(parsed.files, err)
		}
		in.doubts = appendDoubt(in.doubts, s.field, doubt)
	}
	if parsed.rules != nil {
		in.policy = read
		in.doubts = append(in.doubts, elsewhere(read.Identities)...)
	}
	return in, nil
}

// variables returns the environment variables of serve's settings. It leaves out those of other commands, because they cannot be
// mistaken for the variables of a policy.
func variables() []string {
	var names []string
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	addSettings(flags, new(settings))
	flags.VisitAll(func(f *pflag.Flag) { names = append(names, cli.Annotation(f, cli.InEnv)) })
	return names
}

// maxWrong is the maximum number of errors about a file's settings in one message.
const maxWrong = 20

// try checks the settings by applying them to a throwaway set of flags.
func try(files strict.Files, all []setting) error {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	addSettings(flags, new(settings))
	known := fileFlags(flags)
	var wrong []error
	for _, s := range all {
		err := s.unknown(known)
		if f := known[s.field]; f != nil {
			err = s.set(f)
		}
		if err != nil {
			wrong = append(wrong, inFileError(files, &strict.Error{Line: s.line, Column: s.column, Err: err}))
		}
	}
	if more := len(wrong) - maxWrong; more > 0 {
		wrong = append(wrong[:maxWrong], cli.Usagef("%s: and %d more", files[0].Name, more))
	}
	return errors.Join(wrong...)
}

// fileFlags returns the flags that a file can set, by the names of their fields.
func fileFlags(flags *pflag.FlagSet) map[string]*pflag.Flag {
	known := map[string]*pflag.Flag{}
	flags.VisitAll(func(f *pflag.Flag) {
		if name := cli.Annotation(f, cli.InFile); name != "" {
			known[name] = f
		}
	})
	return known
}

// set sets the flag f to the value of s. It does not set f.Changed, which marks flags that override the file.
func (s setting) set(f *pflag.Flag) error {
	if l, ok := f.Value.(*cli.List); ok {
		l.Clear()
	} else if len(s.values) != 1 {
		return fmt.Errorf("%s is a list, want one value", s.field)
	}
	for _, v := range s.values {
		if err := f.Value.Set(v); err != nil {
			return fmt.Errorf("%s is %s: %w", s.field, cli.ShownValue(f, v), err)
		}
	}
	return nil
}

// unknown returns the error for an unknown field, with the most similar known one.
func (s setting) unknown(known map[string]*pflag.Flag) error {
	var names []string
	for name := range known {
		names = append(names, name)
	}
	slices.Sort(names)
	return fmt.Errorf("unknown field %s%s", strict.Clip(s.field), cli.DidYouMean(s.field, names, "%s"))
}

// inFileError prefixes err with its file, and with the line if err has one. If err joins several errors, it prefixes
// each.
func inFileError(files strict.Files, err error) error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		var all []error
		for _, one := range joined.Unwrap() {
			all = append(all, inFileError(files, one))
		}
		return &cli.Exit{Status: cli.StatusUsage, Err: errors.Join(all...)}
	}
	var place *strict.Error
	if errors.As(err, &place) && place.Line > 0 {
		name, line := files.At(place.Line)
		return cli.Usagef("%s:%d:%d: %w", name, line, place.Column, err)
	}
	return cli.Usagef("%s: %w", files[0].Name, err)
}
