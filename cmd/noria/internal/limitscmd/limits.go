package limitscmd

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/callers"
)

// NewLimits returns the limits command.
func NewLimits(p *cli.Process) *cobra.Command {
	cmd := p.Group(&cobra.Command{
		Use:   "limits",
		Short: "Show limits and override them for selected callers at runtime",
		Long: `Changes limits for selected callers on all nodes, without a deployment. Every change is recorded in the history. The
default subcommand is "noria limits top".

Changes require an admin token. If none is configured, they must come from the node's own machine.`,
		Example: `  noria limits
  noria limits set tokens --for identity.id=ann "quota 50000 per day" --until 7d --why launch
  noria limits grant tokens --for identity.id=ann 20000 --id ticket-123
  noria limits history --name ann`,
	})
	c, group := newClient(p, cmd), cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			return group(cmd, args)
		}
		return c.showOverview(cmd, args)
	}
	cmd.AddCommand(newTop(p), newSet(p), newGrant(p), newAdjust(p), newBlock(p), newReset(p), newRemove(p), newList(p),
		newHistory(p), newExport(p))
	for _, sub := range cmd.Commands() {
		sub.ValidArgsFunction = cobra.NoFileCompletions
	}
	cmd.AddCommand(newImport(p)) // its argument is a file
	return cmd
}

func newTop(p *cli.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show each limit's traffic and the callers closest to it",
		Long: `Shows each limit's key parts and amounts, and its cluster-wide requests and rejections in the last minute. Then lists the
buckets with the smallest share remaining.`,
		Example: "  noria limits top",
		Args:    cli.ExactArgs(),
	}
	cmd.RunE = newClient(p, cmd).showOverview
	return cmd
}

func (c *client) showOverview(cmd *cobra.Command, _ []string) error {
	var o callers.Overview
	if err := c.get(cmd.Context(), callers.PathLimits, nil, &o); err != nil {
		return err
	}
	c.warn(o.Notes...)
	return c.print(o, func(w io.Writer) { writeOverview(w, o.Limits, time.Now()) })
}

func writeOverview(w io.Writer, limits []callers.LimitOverview, now time.Time) {
	if len(limits) == 0 {
		fmt.Fprintln(w, "This node has no named limits. Define them in a policy (--config) or with --rls-config.")
		return
	}
	rows := []string{cli.Row("LIMIT", "UNIT", "KEY", "REQUESTS/MIN", "REJECTED/MIN", "OVERRIDES", "AMOUNT")}
	var nearest []callers.LimitUsage
	for i := range limits {
		l := &limits[i]
		rows = append(rows, cli.Row(limitText(l.Limit, l.Shadow), cell(l.Unit), cell(strings.Join(l.Key, ", ")),
			cli.Count(l.Requests), cli.Count(l.Refusals), cli.Count(l.Overrides), cell(amountsText(l.Amounts))))
		nearest = append(nearest, l.Nearest...)
	}
	cli.Table(w, rows...)
	if len(nearest) > 0 {
		fmt.Fprintln(w, "\nClosest to their limits:")
		writeBuckets(w, nearest, now)
	}
}

func amountsText(amounts map[string]string) string {
	var words []string
	for _, tier := range slices.Sorted(maps.Keys(amounts)) {
		if tier == "" {
			words = append(words, amounts[tier])
		} else {
			words = append(words, tier+": "+amounts[tier])
		}
	}
	return strings.Join(words, "; ")
}
