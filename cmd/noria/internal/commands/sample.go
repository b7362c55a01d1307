package commands

import (
	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// newConfigSample returns the command config sample.
func newConfigSample(p *cli.Process) *cobra.Command {
	return &cobra.Command{
		Use:   "sample",
		Short: "Print a policy to begin with",
		Long: `Prints a sample policy. It has limits by address, by user and tier, for all users together, and for the tokens of a
language model, on routes to an upstream on this machine.`,
		Example: "  noria config sample > noria.yaml",
		Args:    cli.Exactly(),
		RunE: func(*cobra.Command, []string) error {
			_, err := p.Stdout.Write(sample)
			return err
		},
	}
}
