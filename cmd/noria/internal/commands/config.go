package commands

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/fleet"
	"github.com/noriahq/noria/cmd/noria/internal/pki"
	"github.com/noriahq/noria/cmd/noria/internal/server"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/textfile"
	"github.com/noriahq/noria/internal/watch"
)

func newConfig(p *cli.Process) *cobra.Command {
	cmd := p.Group(&cobra.Command{
		Use:   "config",
		Short: "Create and validate configuration, list its fields, and hash API keys",
		Example: `  noria config init --tls && noria fleet --secure secure
  noria config check noria.yaml
  noria config fields
  noria config sample > noria.yaml
  noria config hash-key --id alice`,
	})
	cmd.AddCommand(pki.NewConfigInit(p), pki.NewConfigRenew(p), newConfigCheck(p), newConfigFields(p),
		fleet.NewConfigSample(p), pki.NewConfigHashKey(p))
	return cmd
}

func newConfigCheck(p *cli.Process) *cobra.Command {
	var (
		out            cli.Output
		rules          settings.RLS
		skipFiles      bool
		failOnWarnings bool
		serve          string
	)
	cmd := &cobra.Command{
		Use:   "check FILE",
		Short: "Validate a configuration and report all errors",
		Long: `Loads a configuration file or directory as serve would, including its policy and environment variables, and reports every
error with its line and column. Also validates referenced files: API keys, prices, tokens, certificates and rls.config rules.
If those files or secret environment variables are unavailable, as in CI, use --skip-files.

A directory whose files have a "domain:" field is validated as an --rls-config directory, honoring --rls-ignore. The output
lists each file's contents and the ignored files.

If private keys, tokens or passwords are world-readable, it prints a command that restricts access. The node's user must
then own those files or belong to their group.

Exit status: 0 valid, 1 warnings with --strict, 2 errors. Errors, such as a guard that can never apply, prevent serve from
starting. Warnings do not: they report probable mistakes, which a correct policy can avoid.
Some errors depend on the listen addresses, so pass those that are not in the file with --serve-flags. A missing --state is
reported only with --serve-flags.`,
		Example: "  noria config check noria.yaml\n  noria config check --skip-files noria.yaml\n  noria config check ratelimit/config",
		Args:    cli.ExactArgs("FILE"),
		RunE: func(_ *cobra.Command, args []string) error {
			if info, err := os.Stat(args[0]); err == nil && info.IsDir() && !isConfigDir(args[0]) {
				rules.Dir = args[0]
				return checkRules(p, rules, &out)
			}
			text, err := settings.ReadConfig(args[0])
			if err != nil {
				return err
			}
			s, in, err := server.CheckConfig(text, p.Env, serveFlags(p, serve), skipFiles)
			if err != nil {
				return err
			}
			data := configSummary{
				File: args[0], Fields: len(in.Settings),
				Chmod: settings.ChmodCommand(settings.SecretFiles(&s, args[0]), false), Warnings: in.Warnings,
			}
			if in.Policy != nil {
				data.Warnings = append(data.Warnings, in.Policy.Warnings()...)
				data.Limits, data.Routes, data.Hash = len(in.Policy.Limits), len(in.Policy.Routes), fmt.Sprintf("%016x", in.Policy.Hash)
			}
			if err := out.Print(p.Stdout, data, data.text); err != nil || !failOnWarnings || len(data.Warnings) == 0 {
				return err
			}
			return &cli.Exit{Status: cli.StatusFailed, Err: fmt.Errorf("%s has warnings, which --strict treats as errors", args[0])}
		},
	}
	cli.Section{Flags: cmd.Flags(), Name: "config"}.Toggle("skip-files", "skip_files",
		"skip referenced files and secret environment variables", &skipFiles)
	cli.Section{Flags: cmd.Flags(), Name: "config"}.Toggle("strict", "strict", "exit with status 1 on warnings", &failOnWarnings)
	cli.Section{Flags: cmd.Flags(), Name: "config"}.Add("serve-flags", "serve_flags",
		"validate together with these serve `FLAGS`, one argument per line, and serve's environment variables",
		cli.Of(&serve, "flags", "", func(lines string) (string, error) { return lines, nil }))
	settings.AddRLSIgnore(cli.Section{Flags: cmd.Flags(), Name: "rls"}, &rules)
	cli.AddOutput(cli.Section{Flags: cmd.Flags(), Name: "client"}, &out)
	return cmd
}

// serveFlags returns a function that sets serve's flags from lines and the environment, or nil if
// lines is empty.
func serveFlags(p *cli.Process, lines string) func(*pflag.FlagSet) error {
	if lines == "" {
		return nil
	}
	return func(flags *pflag.FlagSet) error {
		serve := &cobra.Command{Use: "serve"}
		(&cobra.Command{Use: "noria"}).AddCommand(serve) // errors refer to "noria serve --help"
		serve.Flags().AddFlagSet(flags)
		settings.AddConfig(serve, new(string))
		if err := serve.ParseFlags(strings.Split(strings.TrimSpace(lines), "\n")); err != nil {
			return cli.FlagError(serve, err)
		}
		if serve.Flags().NArg() > 0 { // not quoted, because it may be part of a password
			return cli.Usagef("--serve-flags has a stray argument, expected a flag or its value on each line")
		}
		return p.FromEnv(serve)
	}
}

// configSummary is the output of config check for a valid file.
type configSummary struct {
	File   string `json:"file"`
	Fields int    `json:"fields"` // number of serve settings
	Limits int    `json:"limits"`
	Routes int    `json:"routes"`
	Hash   string `json:"policy_hash,omitempty"` // "" without a policy

	Warnings []string `json:"doubts,omitempty"`

	Chmod string `json:"close_secrets,omitempty"` // a command that restricts access to secret files
}

func (c configSummary) text(w io.Writer) {
	if c.Chmod != "" {
		defer fmt.Fprintf(w, "this node's secrets are world-readable; to restrict access, run\n  %s\n", c.Chmod)
	}
	result, has := "is valid", cli.Plural(c.Fields, "setting")
	if len(c.Warnings) > 0 {
		result = "is valid, but has probable mistakes"
	}
	if c.Hash != "" {
		has = fmt.Sprintf("%s, %s, %s; policy hash %s", cli.Plural(c.Limits, "limit"), cli.Plural(c.Routes, "route"), has, c.Hash)
	} else if c.Fields > 0 {
		has += ", no policy"
	} else {
		result, has = "is empty", "no settings, no policy"
	}
	fmt.Fprintf(w, "%s %s: %s\n", c.File, result, has)
	for _, warning := range c.Warnings {
		fmt.Fprintf(w, "  %s\n", warning)
	}
}

// isConfigDir distinguishes node configuration from --rls-config rules. An empty directory counts
// as configuration, to get the same error as serve.
func isConfigDir(dir string) bool {
	c, err := settings.ReadConfig(dir)
	if err != nil {
		all, _, err := watch.List(dir, ".*")
		return err == nil && len(all) == 0
	}
	has := func(names ...string) bool {
		field := regexp.MustCompile(`(?m)^[ {"']*(` + strings.Join(names, "|") + `)["']?[ \t]*:`)
		return slices.ContainsFunc(c.Texts, func(b []byte) bool { return field.Match(textfile.UTF8(b)) })
	}
	var sections []string
	for _, f := range allFields() {
		section, _, _ := strings.Cut(f.Field, ".")
		sections = append(sections, section)
	}
	return has(slices.Compact(sections)...) && !has("domain", "descriptors")
}

// A field describes a configuration setting.
type field struct {
	Field   string `json:"field"`
	Flag    string `json:"flag,omitempty"` // "" for policy fields
	Env     string `json:"env"`
	Default string `json:"default"`
	Usage   string `json:"usage"`
}

func newConfigFields(p *cli.Process) *cobra.Command {
	var out cli.Output
	cmd := &cobra.Command{
		Use:   "fields",
		Short: "List settings and policy fields with their flags, environment variables and defaults",
		Long: `Lists every serve setting, then every policy field. Uppercase names are placeholders.

The field section.name maps to the environment variable NORIA_SECTION_NAME: uppercase, with _ replacing non-alphanumeric
characters. Flags override environment variables, which override the file. Policy fields have no flags.`,
		Example: "  noria config fields --output json",
		Args:    cli.ExactArgs(),
		RunE: func(*cobra.Command, []string) error {
			all := allFields()
			return out.Print(p.Stdout, all, func(w io.Writer) {
				rows := []string{cli.Row("FIELD", "FLAG", "VARIABLE", "DEFAULT", "MEANING")}
				for _, f := range all {
					rows = append(rows, cli.Row(f.Field, f.Flag, f.Env, f.Default, f.Usage))
				}
				cli.Table(w, rows...)
			})
		},
	}
	cli.AddOutput(cli.Section{Flags: cmd.Flags(), Name: "client"}, &out)
	return cmd
}

// allFields returns the fields in help order.
func allFields() []field {
	var all []field
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SortFlags = false
	settings.Add(flags, new(settings.Settings))
	flags.VisitAll(func(f *pflag.Flag) {
		_, usage := pflag.UnquoteUsage(f)
		usage, _, _ = strings.Cut(usage, " [$")
		all = append(all, field{
			Field: cli.Annotation(f, cli.InFile), Flag: "--" + f.Name, Env: cli.Annotation(f, cli.InEnv), Default: f.DefValue, Usage: usage,
		})
	})
	for _, f := range policy.Fields() {
		all = append(all, field{Field: f.Path, Env: f.Variable, Default: f.Default, Usage: f.Usage})
	}
	return all
}
