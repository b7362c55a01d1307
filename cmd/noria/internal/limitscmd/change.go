package limitscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/callers"
)

func newSet(p *cli.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set LIMIT --for PART=VALUE AMOUNT",
		Short: "Override a limit for selected callers",
		Long: `Overrides a limit for the callers selected by --for. AMOUNT is a limit such as "quota 50000 per day", deny to block them,
or unlimited to exempt them. Existing usage still counts. For usd limits, amounts are in dollars. A bare number keeps the
current kind, period and ban. With --until, the permanent override applies again afterward.`,
		Example: `  noria limits set tokens --for identity.id=ann "quota 50000 per day" --until 7d --why launch
  noria limits set requests --for tier=free 30/m
  noria limits set requests --for client.ip=203.0.113.7 deny --until 12h`,
		Args: cli.ExactArgs("LIMIT", "AMOUNT"),
	}
	newChangeCommand(p, cmd, callers.Set).addUntil(cmd, "never")
	return cmd
}

func newGrant(p *cli.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "grant LIMIT --for PART=VALUE AMOUNT --id ID",
		Short: "Grant extra quota to selected callers, once per ID",
		Long: `Adds AMOUNT to the quota of the callers selected by --for. AMOUNT is an integer, or dollars for a usd limit. Each --id
counts once, so retrying is safe.`,
		Example: `  noria limits grant tokens --for identity.id=ann 20000 --id ticket-123
  noria limits grant tokens --for identity.org=acme 500000 --id ticket-124 --until 7d
  noria limits grant credit --for identity.org=acme 49.50 --id invoice-17`,
		Args: cli.ExactArgs("LIMIT", "AMOUNT"),
	}
	c := newChangeCommand(p, cmd, callers.Grant)
	c.addID(cmd)
	c.addUntil(cmd, "end of the current quota period")
	return cmd
}

func newAdjust(p *cli.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "adjust LIMIT --for PART=VALUE --by AMOUNT --id ID",
		Short: "Correct a caller's spend, once per ID",
		Long: `Lowers or raises the current period's spend in the one quota bucket that --for selects. Each --id counts once, so
retrying is safe. Other limits, such as the caller's team budget, need their own adjustment.`,
		Example: `  noria limits adjust user --for identity.id=ann --by -3.84 --id ticket-125 --why "gateway crash"
  noria limits adjust team --for identity.org=acme --by +120 --id invoice-18`,
		Args: cli.ExactArgs("LIMIT"),
	}
	c := newChangeCommand(p, cmd, callers.Adjust)
	c.addID(cmd)
	ownFlags(cmd).Add("by", "by", "signed `AMOUNT` to add to the spend, such as -5 or +5; dollars for a usd limit",
		cli.Of(&c.change.Amount, "amount", "", cli.Text))
	return cmd
}

func newBlock(p *cli.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "block LIMIT --for PART=VALUE --until EXPIRY",
		Short: "Ban one caller temporarily",
		Long: `Bans the one bucket that --for selects. Its requests get 429 with Retry-After until the block expires or
"noria limits reset" lifts it. A block adds no strike and never shortens a ban. To block several buckets, or
permanently, use "noria limits set" with the amount deny.`,
		Example: `  noria limits block login --for client.ip=203.0.113.7 --until 1h --why "password guessing"`,
		Args:    cli.ExactArgs("LIMIT"),
	}
	c := newChangeCommand(p, cmd, callers.Block)
	ownFlags(cmd).Add("until", "until", "`EXPIRY`: a duration such as 12h or 7d, a date (inclusive, UTC), or an RFC 3339 time",
		cli.Of(&c.change.Until, "end", "", cli.Text))
	return cmd
}

func newReset(p *cli.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "reset LIMIT --for PART=VALUE",
		Short: "Reset usage and lift bans for selected callers",
		Long: `Refills all of a limit's buckets that match --for, such as a caller's per-model buckets, and clears their bans,
blocks and strikes. Overrides and grants remain.`,
		Example: `  noria limits reset tokens --for identity.id=ann --why "our outage"`,
		Args:    cli.ExactArgs("LIMIT"),
	}
	newChangeCommand(p, cmd, callers.Reset)
	return cmd
}

func newRemove(p *cli.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove LIMIT --for PART=VALUE",
		Short: "Remove an override or grant",
		Long: `Removes the override that exactly matches --for. With --id, removes that grant instead; --for is then optional if the ID
is unique within the limit. Removing a temporary override restores the permanent one.`,
		Example: `  noria limits remove tokens --for identity.id=ann
  noria limits remove tokens --id ticket-123`,
		Args: cli.ExactArgs("LIMIT"),
	}
	newChangeCommand(p, cmd, callers.Remove).addID(cmd)
	return cmd
}

// A changeCommand applies one change.
type changeCommand struct {
	*client
	change callers.Change
}

func addWhy(cmd *cobra.Command, to *string) {
	ownFlags(cmd).Add("why", "why", "`REASON` to record in the change history", cli.Of(to, "text", "", cli.Text))
}

// newChangeCommand binds cmd to action and defines the shared flags.
func newChangeCommand(p *cli.Process, cmd *cobra.Command, action callers.Action) *changeCommand {
	parts := addFor(cmd, "that selects callers: a key part such as identity.id=ann, or tier=NAME")
	c := &changeCommand{newClient(p, cmd), callers.Change{Action: action, For: parts}}
	addWhy(cmd, &c.change.Why)
	cmd.RunE = c.run
	return c
}

func (c *changeCommand) addID(cmd *cobra.Command) {
	ownFlags(cmd).Add("id", "id", "grant or adjustment `ID`, such as a ticket number", cli.Of(&c.change.ID, "id", "", cli.Text))
}

// addUntil defines --until. The node applies the default.
func (c *changeCommand) addUntil(cmd *cobra.Command, byDefault string) {
	ownFlags(cmd).Add("until", "until", "`EXPIRY`: a duration such as 12h or 7d, a date (inclusive, UTC), an RFC 3339 time, or never "+
		"(default: "+byDefault+")", cli.Of(&c.change.Until, "end", "", cli.Text))
}

func (c *changeCommand) run(cmd *cobra.Command, args []string) (err error) {
	q := &c.change
	q.Limit, q.Amount = args[0], cmp.Or(firstOf(args[1:]), q.Amount)
	switch {
	case q.Action == callers.Adjust && q.Amount == "":
		return cli.Usagef("--by is required, such as --by -5 to lower spend\n%s", cli.SeeHelp(cmd))
	case q.Action == callers.Grant && q.ID == "":
		return cli.Usagef("--id is required so that a retried grant counts once: pass a unique ID, such as a ticket number\n%s",
			cli.SeeHelp(cmd))
	case len(q.For) == 0 && q.Action == callers.Remove && q.ID != "":
		if q.For, err = c.findGrant(cmd.Context(), q.Limit, q.ID); err != nil {
			return err
		}
	}
	var r callers.ChangeResult
	if err := c.post(cmd.Context(), callers.PathChanges, callers.ChangesRequest{Changes: []callers.Change{*q}}, &r); err != nil {
		return err
	}
	c.warn(r.Warnings...)
	return c.print(r, func(w io.Writer) {
		writeResult(w, &r)
		if len(r.Changes) > 0 || q.Action != callers.Reset {
			c.writeEffect(cmd.Context(), w)
		}
	})
}

// findGrant returns the selector of limit's only grant with id.
func (c *client) findGrant(ctx context.Context, limit, id string) (map[string]string, error) {
	all, err := c.overrides(ctx, url.Values{"limit": {limit}})
	all = slices.DeleteFunc(all, func(o callers.Override) bool { return o.ID != id })
	switch {
	case err != nil:
		return nil, err
	case len(all) == 0:
		return nil, &cli.Exit{
			Status: cli.StatusFailed, Err: fmt.Errorf(`%q has no grant %q; "noria limits list" shows active grants`, limit, id),
		}
	case len(all) > 1:
		return nil, cli.Usagef("%d grants have the ID %q: select one with --for, such as %s",
			len(all), id, cell(selector(all[0].For).String()))
	}
	return all[0].For, nil
}

func writeResult(w io.Writer, r *callers.ChangeResult) {
	if len(r.Changes) == 0 {
		fmt.Fprintln(w, "Nothing was changed.")
	}
	for _, c := range r.Changes {
		fmt.Fprintf(w, "%s %s for %s\n", cell(c.Action), cell(c.Limit), cell(c.For))
		cli.Table(w, cli.Row("  before", cell(c.Before)), cli.Row("  after", cell(c.After)), cli.Row("  done", replicationText(r.Outcome)))
	}
}

// writeEffect prints the selected callers' usage, except for a whole tier. Errors are warnings,
// because the change has succeeded.
func (c *changeCommand) writeEffect(ctx context.Context, w io.Writer) {
	parts := selector(maps.Clone(c.change.For))
	delete(parts, "tier") // the caller's real tier decides whether the change applies
	delete(parts, keyparts.Tier)
	if len(parts) == 0 {
		return
	}
	var u callers.Usage
	if err := c.get(ctx, callers.PathUsage, url.Values{"for": parts.parameters(), "limit": {c.change.Limit}}, &u); err != nil {
		if e, ok := errors.AsType[*cli.Exit](err); !ok || e.Status != cli.StatusFailed { // an embedded node has no such route
			c.warn("cannot show usage after the change: " + err.Error())
		}
		return
	}
	c.warn(u.Notes...)
	if len(u.Limits) > 0 {
		fmt.Fprintln(w)
		writeBuckets(w, u.Limits, time.Now())
	}
}
