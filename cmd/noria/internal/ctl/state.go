package ctl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cmd/noria/internal/adminapi"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/clusteradmin"
)

const beginAnewWarning = `Keys with unknown spend resume from their known usage, usually zero. They can spend their quotas again, even with
cold_start empty. If the lost files are recovered later, their spend is added.`

// NewState returns the state command.
func NewState(p *cli.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "state",
		Short:   "Manage persisted state",
		Example: `  noria state begin-anew`,
		Args:    cli.ExactArgs(),
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newBeginAnew(p))
	return cmd
}

// newBeginAnew returns state begin-anew, which writes off unrecoverable spend.
func newBeginAnew(p *cli.Process) *cobra.Command {
	var (
		c   Client
		yes bool
	)
	cmd := &cobra.Command{
		Use:   "begin-anew",
		Short: "Resume keys whose usage data is permanently lost",
		Long: `If a key's holder (owner) and heir (backup) are both lost, its spend is unknown until one returns with its --state.
"noria status" shows the share of affected keys. Use this command if neither will return.

` + beginAnewWarning + `

Prompts for confirmation unless you pass --yes. Requires an admin token, if configured.`,
		Example: `  noria state begin-anew
  noria state begin-anew --yes`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !yes && !confirmed(p, beginAnewWarning+"\nResume these keys? Type yes: ") {
				return &cli.Exit{
					Status: cli.StatusFailed, Err: errors.New("nothing was changed; if the usage data is permanently lost, add --yes"),
				}
			}
			a, err := c.beginAnew(cmd.Context())
			if err != nil {
				return err
			}
			return c.Out.Print(p.Stdout, a, func(w io.Writer) {
				if a.Partitions == 0 {
					fmt.Fprintln(w, "no keys have unknown spend, so nothing was changed")
					return
				}
				fmt.Fprintf(w, "resumed the keys of %s partitions\n", cli.Count(a.Partitions))
			})
		},
	}
	cli.Section{Flags: cmd.Flags(), Name: "state"}.Toggle("yes", "yes", "confirm that the loss is permanent, without prompting", &yes)
	c.AddAdmin(cmd)
	return cmd
}

func (c *Client) beginAnew(ctx context.Context) (a clusteradmin.AnewAnswer, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	res, err := c.post(ctx, adminapi.PathBeginAnew, clusteradmin.AnewRequest{Sure: true}, func(err error) error {
		return cli.AdminUnreachable(c.Admin, err)
	})
	switch {
	case err != nil:
		return a, err
	case json.Unmarshal(res.body, &a) != nil || a.Node == "":
		return a, c.statusError(res)
	case a.Error != "":
		return a, &cli.Exit{Status: cli.StatusFailed, Err: errors.New(a.Error)}
	}
	return a, nil
}
