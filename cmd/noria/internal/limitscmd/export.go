package limitscmd

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/policy"
)

func newExport(p *cli.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export [LIMIT]",
		Short: "Export overrides and grants as JSON",
		Long: `Prints active overrides and grants for "noria limits import", in the JSON format of POST /limits/changes, regardless of
--output. API keys, history and usage are not exported.`,
		Example: "  noria limits export > overrides.json",
	}
	c, filter := newClient(p, cmd), addFilter(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		all, err := c.overrides(cmd.Context(), filter(args))
		if err != nil {
			return err
		}
		c.warnIneffective(all, ", and this node would reject it on import")
		if err := writeChanges(p.Stdout, changesOf(all)); err != nil {
			return &cli.Exit{Status: cli.StatusFailed, Err: err}
		}
		return nil
	}
	return cmd
}

// changesOf returns changes that recreate all. Overrides come first, because grants may build on them.
func changesOf(all []callers.Override) []callers.Change {
	var sets, grants []callers.Change
	for i := range all {
		o := &all[i]
		c := callers.Change{Action: o.Action, Limit: o.Limit, For: o.For, Amount: o.Amount, ID: o.ID, Until: "never", Why: o.Why}
		if o.Until != nil {
			c.Until = o.Until.UTC().Format(time.RFC3339Nano)
		}
		switch last := len(sets) - 1; {
		case o.Action == callers.Grant:
			grants = append(grants, c)
		case last >= 0 && sets[last].Limit == c.Limit && maps.Equal(sets[last].For, c.For):
			sets = slices.Insert(sets, last, c) // a permanent override is listed after the temporary one, but would replace it
		default:
			sets = append(sets, c)
		}
	}
	return append(sets, grants...)
}

// writeChanges writes JSON with one change per line.
func writeChanges(to io.Writer, changes []callers.Change) error {
	w := bufio.NewWriter(to) // it keeps the first error for Flush
	fmt.Fprint(w, `{"changes":[`)
	for i := range changes {
		line, err := json.Marshal(&changes[i])
		if err != nil {
			return err
		}
		if i > 0 {
			fmt.Fprint(w, ",")
		}
		fmt.Fprint(w, "\n", printableJSON(string(line)))
	}
	fmt.Fprint(w, "\n]}\n")
	return w.Flush()
}

type importResult struct {
	callers.Outcome     // of the last batch that changed something, with the warnings of all
	Changed         int `json:"changed"`
	Unchanged       int `json:"unchanged"` // already applied
	Expired         int `json:"ended"`     // skipped
}

func newImport(p *cli.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "import FILE",
		Short: "Import overrides and grants from an export",
		Long: fmt.Sprintf(`Applies the output of "noria limits export" from FILE, or - for standard input. Skips expired entries and removes
nothing. Importing the same file again has no effect.

Changes are applied in atomic batches of %s.`, cli.Count(callers.MaxChanges)),
		Example: `  noria limits import overrides.json
  noria limits export --admin 10.0.0.1:8082 | noria limits import -`,
		Args: cli.ExactArgs("FILE"),
	}
	c := newClient(p, cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		changes, err := readChanges(p.Stdin, args[0])
		if err != nil {
			return cli.Usagef("%s: %s", cli.Printable(args[0]), cli.Printable(err.Error()))
		}
		c.warnTruncated(invisibleCharacters(changes))
		if err := c.checkDollars(cmd.Context(), changes); err != nil {
			return err
		}
		r, err := c.importChanges(cmd.Context(), changes)
		c.warnTruncated(r.Warnings)
		if err != nil {
			return err
		}
		return c.print(r, func(w io.Writer) {
			fmt.Fprintf(w, "%s changed, %s unchanged, %s expired\n", cli.Count(r.Changed), cli.Count(r.Unchanged), cli.Count(r.Expired))
			if r.Changed > 0 {
				fmt.Fprintf(w, "done %s\n", replicationText(r.Outcome))
			}
		})
	}
	return cmd
}

// checkDollars rejects USD amounts without a decimal point. Exports always write one, so these may
// be token counts. Other units reject decimals themselves.
func (c *client) checkDollars(ctx context.Context, changes []callers.Change) error {
	var o callers.Overview
	if err := c.get(ctx, callers.PathLimits, nil, &o); err != nil {
		return err
	}
	isMoney := map[string]bool{}
	for i := range o.Limits {
		isMoney[o.Limits[i].Limit] = o.Limits[i].Unit == policy.USD.String()
	}
	for i := range changes {
		if q := &changes[i]; isMoney[q.Limit] && strings.ContainsAny(q.Amount, "0123456789") && !strings.Contains(q.Amount, ".") {
			return cli.Usagef("%s has the amount %q, which may not be in usd; write dollars with a decimal point, such as 20.00",
				cli.Printable(entryName(q.Limit, q.For, q.ID)), q.Amount)
		}
	}
	return nil
}

// importChanges applies changes in batches. On error, r covers the completed ones.
func (c *client) importChanges(ctx context.Context, changes []callers.Change) (r importResult, _ error) {
	var expired []string
	defer func() { c.warnTruncated(expired) }()
	for batch := range slices.Chunk(changes, callers.MaxChanges) {
		done, skipped := r.Changed+r.Unchanged+r.Expired, len(expired)
		batch = slices.DeleteFunc(batch, func(q callers.Change) bool {
			isOver := hasExpired(q.Until, time.Now())
			if isOver {
				expired = append(expired, fmt.Sprintf("%s was skipped: it expired at %s", entryName(q.Limit, q.For, q.ID), q.Until))
			}
			return isOver
		})
		r.Expired += len(expired) - skipped
		if len(batch) == 0 {
			continue
		}
		var made callers.ChangeResult
		if err := c.post(ctx, callers.PathChanges, callers.ChangesRequest{Changes: batch}, &made); err != nil {
			if e := (*cli.Exit)(nil); done > 0 && errors.As(err, &e) {
				e.Err = fmt.Errorf("imported the first %s changes, but the next batch failed: %w", cli.Count(done), e.Err)
			}
			return r, err
		}
		r.add(&made, len(batch))
	}
	return r, nil
}

func (r *importResult) add(made *callers.ChangeResult, size int) {
	if len(made.Changes) > 0 || r.Changed == 0 {
		r.Receipt = made.Receipt
	}
	r.Changed, r.Unchanged = r.Changed+len(made.Changes), r.Unchanged+size-len(made.Changes)
	for _, w := range made.Warnings {
		if !slices.Contains(r.Warnings, w) {
			r.Warnings = append(r.Warnings, w)
		}
	}
}

// hasExpired allows for the request's transit time.
func hasExpired(until string, now time.Time) bool {
	const transit = time.Second
	end, err := time.Parse(time.RFC3339, until)
	return err == nil && end.Before(now.Add(transit))
}
