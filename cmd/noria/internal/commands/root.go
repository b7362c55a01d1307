// Package commands is the tree of the commands of noria.
package commands

import (
	"strings"

	"github.com/spf13/cobra"
)

// newRoot returns the root command, which uses p.
func newRoot(p *process) *cobra.Command {
	root := p.group(&cobra.Command{
		Use:   "noria",
		Short: "A rate limiter without a server to run beside it",
		Long: `Noria is a distributed rate limiter. Its nodes find each other and divide the keys among themselves.

Exit status: 0 fine, 1 denied, 2 wrong usage or configuration, 3 could not reach a node.
Every flag has an environment variable, which is shown after it. The command line overrides the variable.`,
		Example: `  noria fleet --nodes 3
  noria check user:42 "100/s burst 200"`,
	})
	root.SetIn(p.stdin)
	root.SetOut(p.stdout)
	root.SetErr(p.stderr)
	root.SilenceErrors, root.SilenceUsage = true, true
	root.Version = p.stamps.version().Version
	root.SetVersionTemplate("noria {{.Version}}\n")
	root.SetFlagErrorFunc(flagError)
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error { return p.fromEnv(cmd) }
	root.AddCommand(
		newServe(p), newRatelimit(p), newFleet(p),
		newCheck(p), newStatus(p), newHealth(p), newRing(p), newMembers(p), newKeys(p), newTop(p), newEvents(p),
		newBench(p), newChaos(p), newJudge(p), newConfig(p), newVersion(p),
	)
	refuseUnknownHelp(root)
	return root
}

// refuseUnknownHelp makes "help NAME" fail for an unknown command, as NAME itself does. By default, cobra shows the
// help of root and succeeds.
func refuseUnknownHelp(root *cobra.Command) {
	root.InitDefaultHelpCmd()
	help, _, err := root.Find([]string{"help"})
	if err != nil {
		return // root has no commands
	}
	help.Example = "  noria help config check"
	help.Run = nil
	help.RunE = func(_ *cobra.Command, args []string) error {
		cmd, rest, err := root.Find(args)
		if err != nil {
			return err
		}
		if len(rest) > 0 && cmd.HasSubCommands() {
			return unknownCommand(cmd, rest[0])
		}
		cmd.InitDefaultHelpFlag()
		cmd.InitDefaultVersionFlag()
		return cmd.Help()
	}
}

// group makes cmd a group of subcommands. Without a subcommand, it prints its help.
func (p *process) group(cmd *cobra.Command) *cobra.Command {
	cmd.Args = cobra.ArbitraryArgs
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return cmd.Help()
		}
		return unknownCommand(cmd, args[0])
	}
	return cmd
}

// unknownCommand returns the error for a name that is not a subcommand of cmd.
func unknownCommand(cmd *cobra.Command, name string) error {
	var known []string
	for _, c := range cmd.Commands() {
		if c.IsAvailableCommand() {
			known = append(known, c.Name())
		}
	}
	return usagef("unknown command %q%s\n%s", name, didYouMean(name, known, cmd.CommandPath()+" %s"), seeHelp(cmd))
}

// exactly returns a check that a command has exactly the named arguments.
func exactly(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < len(names):
			return usagef("%s is missing, want: %s\n%s", names[len(args)], cmd.UseLine(), seeHelp(cmd))
		case len(args) > len(names):
			return usagef("%q is one argument too many, want: %s\n%s%s", args[len(names)], cmd.UseLine(), quoteHint(args), seeHelp(cmd))
		}
		return nil
	}
}

// quoteHint returns a reminder to put quotes around a limit, if args has the parts of one.
func quoteHint(args []string) string {
	for _, a := range args {
		if strings.EqualFold(a, "burst") || strings.EqualFold(a, "per") || strings.EqualFold(a, "quota") || strings.EqualFold(a, "window") {
			return "A limit of several words needs quotes: \"100/s burst 200\".\n"
		}
	}
	return ""
}
