package limitscmd

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/ctl"
	"github.com/noriahq/noria/internal/admin/callers"
)

// maxReportBytes allows 1 KiB for each of cluster.MaxListed keys.
const maxReportBytes = 512 << 20

// reportFlags control the listing of a limit's keys. The zero value means none is set.
type reportFlags struct {
	search, period, sort, after string
	pageSize                    int
}

// add defines the flags and enables CSV output.
func (f *reportFlags) add(cmd *cobra.Command, c *client) {
	s := ownFlags(cmd)
	s.Add("search", "search", "list keys that contain `TEXT`, in any case", cli.Of(&f.search, "text", "", cli.Text))
	s.Add("period", "period", "`PERIOD` to list: current (default), or previous for usd limits",
		cli.Of(&f.period, "period", "", cli.Choice(callers.PeriodCurrent, callers.PeriodPrevious)))
	s.Add("sort", "sort", "list in this `ORDER`: spend (default) or name",
		cli.Of(&f.sort, "order", "", cli.Choice(callers.SortSpend, callers.SortName)))
	s.Add("page-size", "page_size", "list at most `N` keys (default: all)",
		cli.Of(&f.pageSize, "number", "", cli.IntRange(1, callers.MaxPage)))
	s.Add("after", "after", "continue a listing at `CURSOR`, from the previous page", cli.Of(&f.after, "cursor", "", cli.Text))

	output, timeout := cmd.Flags().Lookup("output"), cmd.Flags().Lookup("timeout")
	output.Value = cli.Of(&c.node.Out.Format, "format", "text", cli.Choice("text", "json", "csv"))
	output.Usage = strings.Replace(output.Usage, "text or json", "text, json, or csv for a listing", 1)
	timeout.Usage = strings.Replace(timeout.Usage, " [", "; 30s for a listing unless set [", 1)
}

// run prints the listing, then fails if it is incomplete.
func (f *reportFlags) run(cmd *cobra.Command, c *client, limit string, parts selector) error {
	query := url.Values{
		"limit": {limit}, "for": parts.parameters(), "search": {f.search}, "period": {f.period}, "sort": {f.sort}, "after": {f.after},
	}
	if f.pageSize > 0 {
		query.Set("most", strconv.Itoa(f.pageSize))
	}
	if timeout := cmd.Flags().Lookup("timeout"); !timeout.Changed && timeout.Value.String() == timeout.DefValue {
		c.node.Timeout = 30 * time.Second
	}
	c.node.MaxResponse = maxReportBytes
	var r callers.Report
	var body []byte
	err := c.get(cmd.Context(), callers.PathReport, query, ctl.Decoder(func(text []byte) (err error) {
		body = text
		if c.node.Out.Format == "json" { // the rows are printed as they came
			return json.Unmarshal(text, &struct {
				*callers.Report
				Rows []struct{} `json:"rows"`
			}{Report: &r})
		}
		r, err = callers.ParseReport(text)
		return err
	}))
	switch {
	case err != nil:
		return err
	case c.node.Out.Format == "csv":
		err = r.WriteCSV(c.p.Stdout)
	case c.node.Out.Format == "json":
		err = c.print(json.RawMessage(body), nil)
	default:
		writeReport(c.p.Stdout, &r)
	}
	c.warn(r.Notes...)
	if r.Next != "" && c.node.Out.Format != "json" {
		fmt.Fprintf(c.p.Stderr, "For the next page, add --after %s\n", cli.Printable(r.Next))
	}
	if err == nil && !r.Complete {
		return &cli.Exit{Status: cli.StatusFailed, Err: errors.New("the listing is incomplete; see the warnings")}
	}
	return err
}

func writeReport(w io.Writer, r *callers.Report) {
	isPrevious, heading := r.Period == callers.PeriodPrevious, "RESETS"
	if isPrevious {
		heading = "ENDED"
	}
	rows := []string{cli.Row("FOR", "SPENT", "RESERVED", "LEFT", "AMOUNT", "FROM", heading)}
	for i := range r.Rows {
		u := &r.Rows[i]
		spent, reserved, left := levelTexts(u)
		end := resetText(u, r.At)
		if isPrevious {
			end = formatTime(u.Resets, "-")
		}
		if u.Amount == "unlimited" {
			left = "-"
		}
		cells := []string{
			cell(cmp.Or(keyparts.Join(u.Parts), "all callers")), spent, reserved, left,
			cell(u.Amount), sourceText(u), end,
		}
		rows = append(rows, strings.Join(cells, "\t")) // cli.Row is slow for 100,000 rows
	}
	var table strings.Builder // cli.Table writes each cell separately
	cli.Table(&table, withPenalties(rows, r.Rows)...)
	label := "Total"
	if !r.Complete {
		label = "Total (incomplete listing)"
	}
	fmt.Fprintf(w, "%s\n%s: %s\n", &table, label, totalText(r.Total))
}

func totalText(t callers.ReportTotal) string {
	text := fmt.Sprintf("%s spent and %s reserved by %s",
		formatAmount(t.Unit, t.Spent), formatAmount(t.Unit, t.Reserved), cli.Plural(t.Keys, "key"))
	switch {
	case !t.SpendingUnknown:
		return text
	case t.Keys == 0:
		return unknown
	}
	return unknown + ", at least " + text
}
