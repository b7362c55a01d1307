package limitscmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/url"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/callers"
)

// addFilter adds the LIMIT argument and --name, and returns a function that builds their query.
func addFilter(cmd *cobra.Command) func(args []string) url.Values {
	var name string
	cmd.Args = optionalArg("LIMIT")
	ownFlags(cmd).Add("name", "name", "filter by caller `NAME`: the value of any key part, such as ann",
		cli.Of(&name, "name", "", cli.Text))
	return func(args []string) url.Values { return url.Values{"limit": {firstOf(args)}, "name": {name}} }
}

func newList(p *cli.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list [LIMIT]",
		Short: "List active overrides and grants",
		Example: `  noria limits list
  noria limits list tokens --name ann --output json`,
	}
	c, filter := newClient(p, cmd), addFilter(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		all, err := c.overrides(cmd.Context(), filter(args))
		if err != nil {
			return err
		}
		c.warnIneffective(all, "")
		return c.print(callers.Overrides{Overrides: all}, func(w io.Writer) { writeOverrides(w, all) })
	}
	return cmd
}

func (c *client) overrides(ctx context.Context, query url.Values) ([]callers.Override, error) {
	all := []callers.Override{}
	err := eachPage(ctx, c, callers.PathOverrides, query, func(page callers.Overrides) string {
		all = append(all, page.Overrides...)
		return page.Next
	})
	return all, err
}

const maxWarnings = 10

// warnTruncated prints up to maxWarnings warnings and counts the rest.
func (c *client) warnTruncated(warnings []string) {
	c.warn(warnings[:min(len(warnings), maxWarnings)]...)
	if more := len(warnings) - maxWarnings; more > 0 {
		c.warn(fmt.Sprintf("and %s more like these", cli.Count(more)))
	}
}

func (c *client) warnIneffective(all []callers.Override, consequence string) {
	var warnings []string
	for i := range all {
		if o := &all[i]; o.Idle != "" {
			warnings = append(warnings, fmt.Sprintf("%s has no effect%s: %s", entryName(o.Limit, o.For, o.ID), consequence, o.Idle))
		}
	}
	c.warnTruncated(warnings)
}

func entryName(limit string, parts selector, id string) string {
	if id != "" {
		return fmt.Sprintf("the grant %q of %s for %s", id, limit, parts)
	}
	return fmt.Sprintf("the override of %s for %s", limit, parts)
}

func writeOverrides(w io.Writer, all []callers.Override) {
	if len(all) == 0 {
		fmt.Fprintln(w, "No overrides or grants.")
		return
	}
	rows := []string{cli.Row("LIMIT", "FOR", "AMOUNT", "GRANT", "UNTIL", "WHO", "WHY")}
	for i := range all {
		o := &all[i]
		amount := cell(o.Amount)
		if o.Action == callers.Grant {
			amount = "+" + amount
		}
		rows = append(rows, cli.Row(cell(o.Limit), cell(cmp.Or(selector(o.For).String(), "all callers")), amount,
			cell(o.ID), formatTime(o.Until, "-"), cell(o.Who), cell(o.Why)))
	}
	cli.Table(w, rows...)
}

func newHistory(p *cli.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "history [LIMIT]",
		Short: "Show who changed limits and API keys, when and why",
		Long:  `Shows the retained history of limit and API key changes, newest first, with the state before and after each.`,
		Example: `  noria limits history
  noria limits history tokens --name ann --output json`,
	}
	c, filter := newClient(p, cmd), addFilter(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		all := []ledger.Record{}
		err := eachPage(cmd.Context(), c, callers.PathHistory, filter(args), func(page callers.History) string {
			all = append(all, page.Changes...)
			return page.Next
		})
		if err != nil {
			return err
		}
		return c.print(callers.History{Changes: all}, func(w io.Writer) { writeHistory(w, all) })
	}
	return cmd
}

// writeHistory prints audit records from the ledger, the cluster's replicated settings.
func writeHistory(w io.Writer, all []ledger.Record) {
	if len(all) == 0 {
		fmt.Fprintln(w, "No changes recorded.")
		return
	}
	rows := []string{cli.Row("WHEN", "WHO", "ACTION", "LIMIT", "FOR", "BEFORE", "AFTER", "WHY")}
	for i := range all {
		r := &all[i]
		rows = append(rows,
			cli.Row(formatTime(&r.At, ""), cell(r.Who), cell(r.Action), cell(r.Limit), cell(r.For), cell(r.Before),
				cell(r.After), cell(r.Why)))
	}
	cli.Table(w, rows...)
}
