package limitscmd

import (
	"cmp"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/policy"
)

// unknown replaces a figure that no holder has vouched for.
const unknown = "unknown"

// NewUsage returns the usage command.
func NewUsage(p *cli.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "usage [NAME]",
		Short: "Show a caller's usage and rejections, or list a limit's spend",
		Long: `Shows each limit that applies to a caller: its amount and source, how much is spent, reserved and remaining, when it
resets, and any ban. Then lists the caller's overrides, grants and recent rejections with their reasons.

NAME is the value of any key part, such as a caller ID, organization or address. A limit with additional key parts has one
row per bucket, for example per model. --for filters buckets by key part and makes NAME optional.

--limit alone lists every key of that limit that has usage, with a total. To filter a listing with --for, add a listing
flag such as --sort. The exit status is 1 if keys may be missing.`,
		Example: `  noria usage ann
  noria usage ann --limit tokens --for model=gpt-4o
  noria usage --for identity.org=acme --output json
  noria usage --limit team
  noria usage --limit team --period previous --output csv`,
		Args:              optionalArg("NAME"),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	var tier, limit string
	c, parts := newClient(p, cmd), addFor(cmd, "to filter buckets by, such as model=gpt-4o")
	ownFlags(cmd).Add("tier", "tier", "caller's `TIER` (default: from its API key, or as last seen)", cli.Of(&tier, "tier", "", cli.Text))
	ownFlags(cmd).Add("limit", "limit", "show only the limit `NAME`", cli.Of(&limit, "name", "", cli.Text))
	var report reportFlags
	report.add(cmd, c)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		hasCaller := len(args) > 0 || len(parts) > 0
		isListing := report != reportFlags{} || c.node.Out.Format == "csv" || limit != "" && !hasCaller
		switch {
		case isListing && (limit == "" || len(args) > 0 || tier != ""):
			return cli.Usagef("a listing requires --limit, and takes neither NAME nor --tier; to find a name, use --limit LIMIT --search NAME")
		case isListing:
			return report.run(cmd, c, limit, parts)
		case !hasCaller:
			return cli.ExactArgs("NAME")(cmd, args)
		}
		var u callers.Usage
		query := url.Values{"name": {firstOf(args)}, "for": parts.parameters(), "tier": {tier}, "limit": {limit}}
		if err := c.get(cmd.Context(), callers.PathUsage, query, &u); err != nil {
			return err
		}
		c.warn(u.Notes...)
		return c.print(u, func(w io.Writer) { writeUsage(w, &u, time.Now()) })
	}
	return cmd
}

func writeUsage(w io.Writer, u *callers.Usage, now time.Time) {
	fmt.Fprintf(w, "%s\n\n", callerText(u))
	if len(u.Limits) == 0 {
		fmt.Fprintln(w, `No limit was found for this name. "noria limits" lists limits and their key parts.`)
	} else {
		writeBuckets(w, u.Limits, now)
	}
	if all := overridesOf(u.Limits); len(all) > 0 {
		fmt.Fprintln(w, "\nOverrides and grants:")
		writeOverrides(w, all)
	}
	if len(u.Refusals) == 0 {
		fmt.Fprintln(w, "\nNo rejections recorded.")
		return
	}
	fmt.Fprintln(w, "\nRecent rejections:")
	rows := []string{cli.Row("WHEN", "CALLER", "LIMIT", "FOR", "COUNT", "NEEDED", "LEFT", "REASON")}
	for _, r := range u.Refusals {
		needed, left := "-", "-"
		if r.Limit != "" {
			needed, left = formatAmount(r.Unit, r.Needed), formatAmount(r.Unit, r.Left)
		}
		rows = append(rows, cli.Row(formatTime(&r.At, ""), cell(r.Caller), cell(r.Limit), cell(keyparts.Join(r.Parts)),
			cli.Count(r.Count), needed, left, cell(r.Reason)))
	}
	cli.Table(w, rows...)
}

func callerText(u *callers.Usage) string {
	words := []string{cell(u.Name)}
	if u.Tier != "" {
		words = append(words, fmt.Sprintf("tier %s (%s)", cell(u.Tier), cell(u.TierFrom)))
	}
	if len(u.Orgs) > 1 {
		words = append(words, "organizations "+cell(strings.Join(u.Orgs, ", ")))
	} else if u.Org != "" {
		words = append(words, "organization "+cell(u.Org))
	}
	return strings.Join(words, ", ")
}

func writeBuckets(w io.Writer, all []callers.LimitUsage, now time.Time) {
	rows := []string{cli.Row("LIMIT", "FOR", "AMOUNT", "FROM", "SPENT", "RESERVED", "LEFT", "RESETS")}
	for i := range all {
		u := &all[i]
		spent, reserved, left := levelTexts(u)
		level := cli.Row(spent, reserved, left, resetText(u, now))
		if u.Amount == "unlimited" { // nothing is counted
			level = cli.Row("-", "-", "-", "-")
		}
		rows = append(rows, cli.Row(limitText(u.Limit, u.Shadow), cell(keyparts.Join(u.Parts)), cell(u.Amount), sourceText(u), level))
	}
	cli.Table(w, withPenalties(rows, all)...)
}

// withPenalties adds ban and strike columns if needed. table has a header and a row per element of all.
func withPenalties(table []string, all []callers.LimitUsage) []string {
	if !slices.ContainsFunc(all, callers.LimitUsage.HasPenalty) && !slices.ContainsFunc(all, mayBeBanned) {
		return table
	}
	rows := []string{cli.Row(table[0], "BANNED UNTIL", "STRIKES")}
	for i := range all {
		penalty := cli.Row(formatTime(all[i].BannedUntil, "-"), all[i].Strikes)
		if all[i].SpendingUnknown && all[i].BannedUntil == nil { // any limit may have a block
			penalty = cli.Row(unknown, unknown)
		}
		rows = append(rows, cli.Row(table[i+1], penalty))
	}
	if slices.ContainsFunc(all, func(u callers.LimitUsage) bool { return u.RejectedUntil != nil }) {
		rows[0] = cli.Row(rows[0], "ADMITTED AGAIN")
		for i := range all {
			rows[i+1] = cli.Row(rows[i+1], formatTime(cmp.Or(all[i].RejectedUntil, all[i].BannedUntil), "-"))
		}
	}
	return rows
}

// mayBeBanned reports whether u's limit bans keys, and a ban may be on a node that has not reported it.
func mayBeBanned(u callers.LimitUsage) bool {
	return u.SpendingUnknown && strings.Contains(u.Amount, " ban ")
}

func sourceText(u *callers.LimitUsage) string {
	text := cell(u.From)
	if u.BansOff {
		text += " (bans off)"
	}
	if len(u.Grants) > 0 {
		text += " + " + cli.Plural(len(u.Grants), "grant")
	}
	return text
}

func levelTexts(u *callers.LimitUsage) (spent, reserved, left string) {
	spent, reserved, left = formatAmount(u.Unit, u.Spent), formatAmount(u.Unit, u.Reserved), formatAmount(u.Unit, u.Left)
	switch {
	case !u.SpendingUnknown:
		return spent, reserved, left
	case u.Spent == 0 && u.Reserved == 0:
		return unknown, unknown, unknown
	}
	return unknown + ", at least " + spent, reserved, "at most " + left
}

// formatAmount returns 1,500, or $1,500.25 for USD.
func formatAmount(unit string, n int64) string {
	if unit != policy.USD.String() {
		return cli.Count(n)
	}
	sign := "$"
	if n < 0 {
		sign, n = "-$", -n
	}
	return sign + cli.Count(n/money.One) + strings.TrimPrefix(money.Format(n%money.One), "0")
}

func limitText(name string, isShadow bool) string {
	if isShadow {
		return cell(name) + " (shadow)"
	}
	return cell(name)
}

// resetText returns when the bucket is full again.
func resetText(u *callers.LimitUsage, now time.Time) string {
	switch {
	case u.Resets == nil && u.Spent > 0 && u.Size > 0:
		return "never"
	case u.Resets == nil:
		return "-"
	case u.Resets.Sub(now) < time.Hour:
		return "in " + cli.FormatDuration(max(u.Resets.Sub(now).Round(time.Second), time.Second))
	}
	return formatTime(u.Resets, "")
}

// overridesOf returns the buckets' distinct overrides and grants.
func overridesOf(buckets []callers.LimitUsage) (all []callers.Override) {
	seen := map[[3]string]bool{}
	for i := range buckets {
		own := buckets[i].Grants
		if o := buckets[i].Override; o != nil {
			own = slices.Concat([]callers.Override{*o}, own)
		}
		for _, o := range own {
			if id := [3]string{o.Limit, selector(o.For).String(), o.ID}; !seen[id] {
				seen[id], all = true, append(all, o)
			}
		}
	}
	return all
}
