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
)

// anewCost explains the cost of beginning anew.
const anewCost = `Keys whose spending is unknown go on from the known part, which is mostly nothing. They may spend their quotas again, also with
cold_start empty. If the lost files return later, their spending is added.`

// NewState returns the command state.
func NewState(p *cli.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "state",
		Short:   "Give up spending that the fleet has lost",
		Example: `  noria state begin-anew`,
		Args:    cli.Exactly(),
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newBeginAnew(p))
	return cmd
}

// newBeginAnew returns the command state begin-anew.
func newBeginAnew(p *cli.Process) *cobra.Command {
	var (
		c   Client
		yes bool
	)
	cmd := &cobra.Command{
		Use:   "begin-anew",
		Short: "Let the keys begin anew whose spending is lost for good",
		Long: `If a holder and its heir are both lost, the spending of their keys is unknown until one of them returns with its --state.
"noria status" shows the share of these keys. Use this command if neither will return.

` + anewCost + `

The command asks for confirmation, unless --yes is given. It requires the admin's token, if there is one.`,
		Example: `  noria state begin-anew
  noria state begin-anew --yes`,
		Args: cli.Exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !yes && !confirmed(p, anewCost+"\nBegin anew? Type yes: ") {
				return &cli.Exit{Status: cli.StatusFailed, Err: errors.New("nothing was changed; if the spending is lost for good, add --yes")}
			}
			a, err := c.beginAnew(cmd.Context())
			if err != nil {
				return err
			}
			return c.Out.Print(p.Stdout, a, func(w io.Writer) {
				if a.Partitions == 0 {
					fmt.Fprintln(w, "no spending is unknown, so nothing was changed")
					return
				}
				fmt.Fprintf(w, "the keys of %s partitions begin anew\n", cli.Count(a.Partitions))
			})
		},
	}
	cli.Section{Flags: cmd.Flags(), Name: "state"}.Toggle("yes", "yes", "do not ask: the spending is lost for good", &yes)
	c.AddAdmin(cmd)
	return cmd
}

// beginAnew asks c's node to give up the unknown spending of the fleet.
func (c *Client) beginAnew(ctx context.Context) (a adminapi.AnewAnswer, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	res, err := c.post(ctx, adminapi.PathBeginAnew, adminapi.AnewRequest{Sure: true}, func(err error) error { return cli.Unasked(c.Admin, err) })
	switch {
	case err != nil:
		return a, err
	case json.Unmarshal(res.body, &a) != nil || a.Node == "":
		return a, c.refused(res)
	case a.Error != "":
		return a, &cli.Exit{Status: cli.StatusFailed, Err: errors.New(a.Error)}
	}
	return a, nil
}
