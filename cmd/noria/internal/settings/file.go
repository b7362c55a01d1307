package settings

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/strict"
)

// Contents is a parsed configuration.
type Contents struct {
	Settings []Setting      // the settings that flags can set too
	Policy   *policy.Policy // nil without policy sections
	Warnings []string       // about files in the wrong directory
	Text     ConfigText
}

// FromFile is FromText for path, given b from ReadFile.
func FromFile(flags *pflag.FlagSet, path string, b []byte, env map[string]string) (Contents, error) {
	c, err := TextOf(path, b)
	if err != nil {
		return Contents{}, err
	}
	return FromText(flags, c, env)
}

// FromText applies c to flags from Add that the command line and environment left unset, and reads
// its policy with overrides from env. It reports all errors, even in overridden values.
func FromText(flags *pflag.FlagSet, c ConfigText, env map[string]string) (Contents, error) {
	parsed, err := ParseConfig(c)
	if err != nil {
		return Contents{}, InFileError(parsed.files, err)
	}
	read, err := policy.ReadFiles(parsed.files, parsed.rules, env, Variables()...)
	if joined := errors.Join(validate(parsed.files, parsed.Settings), err); joined != nil {
		return Contents{}, &cli.Exit{Status: cli.StatusUsage, Err: joined}
	}
	in, known := Contents{Settings: parsed.Settings, Text: c}, FileFlags(flags)
	for _, s := range parsed.Settings {
		f := known[s.Field]
		if f.Changed {
			continue
		}
		file, _ := parsed.files.At(s.line)
		for i, value := range s.values {
			if path, ok := strings.CutPrefix(value, "file://"); ok && f.Name == flagJoin {
				path, warning := resolveConfigPath(file, path, true)
				s.values[i], in.Warnings = "file://"+path, appendWarning(in.Warnings, s.Field, warning)
			}
		}
		if err := s.Set(f); err != nil {
			return Contents{}, InFileError(parsed.files, err)
		}
		if cli.Annotation(f, cli.IsPath) == "" {
			continue
		}
		path, warning := resolveConfigPath(file, s.values[0], cli.Annotation(f, workDirFallback) != "")
		if f.Name == flagState {
			path = resolveState(s.values[0], path)
		}
		if err := f.Value.Set(path); err != nil {
			return Contents{}, InFileError(parsed.files, err)
		}
		in.Warnings = appendWarning(in.Warnings, s.Field, warning)
	}
	if parsed.rules != nil {
		in.Policy = read
		in.Warnings = append(in.Warnings, identityFileWarnings(read.Identities)...)
	}
	return in, nil
}

// Variables returns serve's environment variables. Those of other commands cannot be mistaken for
// policy variables.
func Variables() []string {
	var names []string
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	Add(flags, new(Settings))
	flags.VisitAll(func(f *pflag.Flag) { names = append(names, cli.Annotation(f, cli.InEnv)) })
	return names
}

const maxErrors = 20

// validate applies the settings to throwaway flags.
func validate(files strict.Files, all []Setting) error {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	Add(flags, new(Settings))
	known := FileFlags(flags)
	var errs []error
	for _, s := range all {
		err := s.unknownFieldError(known)
		if f := known[s.Field]; f != nil {
			err = s.Set(f)
		}
		if err != nil {
			errs = append(errs, InFileError(files, &strict.Error{Line: s.line, Column: s.column, Err: err}))
		}
	}
	if more := len(errs) - maxErrors; more > 0 {
		errs = append(errs[:maxErrors], cli.Usagef("%s: and %d more", files[0].Name, more))
	}
	return errors.Join(errs...)
}

// FileFlags indexes flags by configuration field.
func FileFlags(flags *pflag.FlagSet) map[string]*pflag.Flag {
	known := map[string]*pflag.Flag{}
	flags.VisitAll(func(f *pflag.Flag) {
		if name := cli.Annotation(f, cli.InFile); name != "" {
			known[name] = f
		}
	})
	return known
}

// Set applies s to f without setting f.Changed, which marks overrides.
func (s Setting) Set(f *pflag.Flag) error {
	if l, ok := f.Value.(*cli.List); ok {
		l.Clear()
	} else if len(s.values) != 1 {
		return fmt.Errorf("%s is a list, expected one value", s.Field)
	}
	for _, v := range s.values {
		if err := f.Value.Set(v); err != nil {
			return fmt.Errorf("%s is %s: %w", s.Field, cli.RedactedValue(f, v), err)
		}
	}
	return nil
}

func (s Setting) unknownFieldError(known map[string]*pflag.Flag) error {
	var names []string
	for name := range known {
		names = append(names, name)
	}
	slices.Sort(names)
	return fmt.Errorf("unknown field %s%s", strict.Clip(s.Field), cli.DidYouMean(s.Field, names, "%s"))
}

// InFileError prefixes each error in err with its file and position.
func InFileError(files strict.Files, err error) error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		var all []error
		for _, one := range joined.Unwrap() {
			all = append(all, InFileError(files, one))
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

// Warn logs the warnings about c.
func (c Contents) Warn(log *slog.Logger) {
	for _, warning := range c.Warnings {
		log.Warn("file found in the working directory instead of next to the configuration", "what", warning)
	}
}

// Equal reports whether s and o set the same field to the same values. Their lines may differ.
func (s Setting) Equal(o Setting) bool { return s.Field == o.Field && slices.Equal(s.values, o.values) }
