// Package commands assembles noria's command tree.
package commands

import (
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cmd/noria/internal/benchcmd"
	"github.com/noriahq/noria/cmd/noria/internal/chaoscmd"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/ctl"
	"github.com/noriahq/noria/cmd/noria/internal/fleet"
	"github.com/noriahq/noria/cmd/noria/internal/limitscmd"
	"github.com/noriahq/noria/cmd/noria/internal/prices"
)

func newRoot(p *cli.Process) *cobra.Command {
	root := p.Group(&cobra.Command{
		Use:   "noria",
		Short: "A distributed rate limiter that needs no external datastore",
		Long: `Noria is a distributed rate limiter. Nodes discover each other and shard keys across the cluster.

Exit status: 0 success, 1 denied or failed, 2 invalid usage or configuration, 3 node unreachable.
Each flag's environment variable is shown in brackets. Flags override environment variables.`,
		Example: `  noria fleet --nodes 3
  noria check user:42 "100/s burst 200"`,
	})
	root.SetIn(p.Stdin)
	root.SetOut(p.Stdout)
	root.SetErr(p.Stderr)
	root.SilenceErrors, root.SilenceUsage = true, true
	root.Version = p.Stamps.Resolve().Version
	root.SetVersionTemplate("noria {{.Version}}\n")
	root.SetFlagErrorFunc(cli.FlagError)
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error { return p.FromEnv(cmd) }
	root.AddCommand(
		newServe(p), newRatelimit(p), fleet.NewFleet(p),
		ctl.NewCheck(p), ctl.NewStatus(p), ctl.NewHealth(p), ctl.NewRing(p), ctl.NewMembers(p), ctl.NewState(p),
		ctl.NewKeys(p), ctl.NewTop(p), ctl.NewEvents(p),
		limitscmd.NewUsage(p), limitscmd.NewLimits(p), limitscmd.NewAPIKeys(p),
		benchcmd.New(p), chaoscmd.New(p), newJudge(p), prices.New(p), newConfig(p), newVersion(p),
	)
	rejectUnknownHelp(root)
	omitBuiltinFlagValues(root)
	return root
}

// omitBuiltinFlagValues lists cobra's own switches, such as --help, like Noria's. Without it,
// pflag appends "[=true|false]" to them, because their values have the method IsBoolFlag.
func omitBuiltinFlagValues(root *cobra.Command) {
	printHelp := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() == "bool" {
				f.Value = struct{ pflag.Value }{f.Value}
			}
		})
		printHelp(cmd, args)
	})
}

// rejectUnknownHelp makes "help NAME" fail for unknown commands, where cobra would succeed.
func rejectUnknownHelp(root *cobra.Command) {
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
			return cli.UnknownCommand(cmd, rest[0])
		}
		cmd.InitDefaultHelpFlag()
		cmd.InitDefaultVersionFlag()
		return cmd.Help()
	}
}

// Run executes a command line and returns its exit status. args and env are like os.Args and os.Environ.
func Run(args []string, stdin io.Reader, stdout, stderr io.Writer, env []string, stamps cli.Stamps) int {
	args = asRatelimit(args)
	program, args := cli.ShortPath(args[0]), args[1:]
	nohup := signal.Ignored(syscall.SIGHUP)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer signal.Stop(signals)
	p := &cli.Process{
		Stdin: stdin, Stdout: stdout, Stderr: stderr, Env: cli.Environ(env), Program: program, Signals: signals,
		Nohup: nohup, Stamps: stamps,
		IgnoreSIGPIPE: func() { signal.Ignore(syscall.SIGPIPE) },
	}
	return p.Run(newRoot(p), args)
}

func newVersion(p *cli.Process) *cobra.Command {
	var out cli.Output
	cmd := &cobra.Command{
		Use:     "version",
		Short:   "Show version and build information",
		Example: "  noria version --output json",
		Args:    cli.ExactArgs(),
		RunE: func(*cobra.Command, []string) error {
			v := p.Stamps.Resolve()
			return out.Print(p.Stdout, v, v.Text)
		},
	}
	cli.AddOutput(cli.Section{Flags: cmd.Flags(), Name: "client"}, &out)
	return cmd
}
