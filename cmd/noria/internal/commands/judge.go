package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/chaos/oracle"
)

type judgeOptions struct {
	skew             time.Duration
	failOnRejections bool
	out              cli.Output
}

// newJudge returns the judge command, which verifies a recorded call history against its limits.
func newJudge(p *cli.Process) *cobra.Command {
	var j judgeOptions
	cmd := &cobra.Command{
		Use:   "judge FILE",
		Short: "Check recorded calls for exceeded limits and false rejections",
		Long: `Checks a call history recorded by the clients of any rate limiter. For each key, reports whether its limit was exceeded and
whether a call was rejected while tokens were available. FILE contains one JSON object per line and may be gzipped. Use - for
standard input.

  {"key":"user:42","limit":"100/s burst 200","cost":1,"began":12.5,"ended":12.503,"admitted":true}

  key, limit   as in "noria check"; each of a key's limits is a separate bucket
  cost         whole number of tokens, such as 3 or 3.0 (default 1)
  began, ended when the call was sent, and when its response arrived or its turn in a queue came. Use one clock for both.
               Numbers are seconds. Strings are RFC 3339 or like "2026-03-04 10:00:00.5+01", with up to nine decimal
               places, and default to UTC
  admitted     true, false, or null if there was no response
  id           lines with the same key and id are retries of one call, charged once
  exempt       true if the limit did not decide the call; its result is not checked
  released     when the slot's release was sent, for limits such as "concurrency 20"
  freed        when that release was acknowledged; if omitted, the slot may stay in use forever

Other fields are ignored. For rate r and burst B, admitted calls that begin and end within any interval may cost at most
B + r * time. Calls that extend beyond the interval or have no response are not counted. The checker therefore reports no
false violations, but misses those caused only by such calls. Windowed limits, such as monthly quotas, require times
based on the Unix epoch. Sliding windows allow N in any interval of their period. Bans are not supported.

A rejection is false if a single ideal bucket had enough tokens throughout the call, under every ordering of the other calls.
Unanswered and exempt calls may have been charged at any later time. Limits of at least 32 per second, with a burst of at
least 100 and no queue, can be leased, so their bucket must also have had one second of refill to spare. Denied lines with
identical times are one multi-limit request, falsely rejected only if every limit had enough tokens. FILE must contain every
call for its keys, starting from full buckets.

The checker stores up to 20,000,000 admitted calls. With more than 20,000,000 other calls, it does not check rejections. Each call
uses about 80 bytes (230 with an id), plus 150 while its key is checked. Split longer histories by key.

Exit status: 0 no limit exceeded, 1 limit exceeded or (with --refusals) false rejection, 2 invalid usage or input.`,
		Example: `  noria judge history.jsonl
  noria judge history.jsonl --refusals
  noria judge history.jsonl.gz --output json
  noria chaos --random --history history.jsonl; noria judge history.jsonl
  jq -c 'select(.key == "user:42")' history.jsonl | noria judge -`,
		Args: cli.ExactArgs("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error { return j.run(cmd.Context(), p, args[0]) },
	}
	own := cli.Section{Flags: cmd.Flags(), Name: "judge"}
	own.Add("skew", "skew", "maximum clock skew (`TIME`) between callers and the limiter; affects only windowed limits",
		cli.Of(&j.skew, "duration", "100ms", cli.Duration(0, time.Hour)))
	own.Toggle("refusals", "refusals", "also exit with status 1 on a false rejection", &j.failOnRejections)
	cli.AddOutput(cli.Section{Flags: cmd.Flags(), Name: "client"}, &j.out)
	return cmd
}

func (j *judgeOptions) run(ctx context.Context, p *cli.Process, path string) error {
	in := p.Stdin
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return cli.Usagef("history: %w", err)
		}
		defer f.Close()
		in = f
	}
	type result struct {
		report oracle.Report
		err    error
	}
	done := make(chan result, 1)
	go func() { // reading stdin can block beyond ctx
		r, err := verifyHistory(ctx, in, j.skew)
		done <- result{r, err}
	}()
	var r result
	select {
	case r = <-done:
	case <-ctx.Done():
		return &cli.Exit{Status: cli.StatusFailed, Err: errors.New("stopped")}
	}
	if r.err != nil {
		return cli.Usagef("%s: %w", path, r.err)
	}
	if j.failOnRejections && !r.report.Refusals.Judged {
		return cli.Usagef("%s: %s", path, tooManyRejections)
	}
	if err := j.out.Print(p.Stdout, r.report, judgeText(p.Colorizer(p.Stdout), r.report)); err != nil {
		return err
	}
	if !r.report.Kept || j.failOnRejections && r.report.Refusals.Wrong > 0 {
		return cli.Denied()
	}
	return nil
}

func verifyHistory(ctx context.Context, history io.Reader, skew time.Duration) (oracle.Report, error) {
	ledger := oracle.Ledger{Skew: skew} // collects the calls and verifies them against their limits
	err := oracle.ReadHistory(history, func(line int, c *oracle.Call) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		return ledger.Add(line, c)
	})
	if err != nil {
		return oracle.Report{}, err
	}
	report, err := ledger.Judge()
	if err == nil && report.Calls == 0 {
		err = errors.New("contains no calls; see noria judge --help for the format")
	}
	return report, err
}

const tooManyRejections = "too many calls that were not admitted: split the history by key and check each part"

// These bounds apply to text output only.
const (
	maxShownKeys  = 20
	maxShownLines = 5
)

func judgeText(c cli.Colorizer, r oracle.Report) func(io.Writer) {
	return func(w io.Writer) {
		fmt.Fprintf(w, "%s for %s: %s admitted, %s denied, %s without a response",
			cli.Plural(r.Calls, "call"), cli.Plural(r.Keys, "key"), cli.Count(r.Admitted), cli.Count(r.Denied), cli.Count(r.Unanswered))
		if r.Exempt > 0 {
			fmt.Fprintf(w, ", %s exempt", cli.Count(r.Exempt))
		}
		fmt.Fprint(w, "\n\n")
		if r.Nearest != nil {
			cli.Table(w, windowRows(c, r)...)
			fmt.Fprintln(w)
		}
		if r.Refusals.Wrong > 0 {
			cli.Table(w, falseRejectionRows(r.Refusals)...)
			fmt.Fprintln(w)
		}
		if r.Denied > 0 {
			fmt.Fprintln(w, rejectionVerdict(c, r.Refusals))
		}
		fmt.Fprintln(w, limitVerdict(c, r))
	}
}

// windowRows lists the worst window of each exceeded limit, or else the closest call.
func windowRows(c cli.Colorizer, r oracle.Report) []string {
	shown, verdict := r.Broken[:min(len(r.Broken), maxShownKeys)], c.Red("EXCEEDED")
	if r.Kept {
		shown, verdict = []oracle.Finding{*r.Nearest}, c.Green("ok")
	}
	rows := []string{cli.Row("KEY", "LIMIT", "ADMITTED", "ALLOWED", "IN", "FROM", "CALLS", "LINES", "VERDICT")}
	for _, f := range shown {
		rows = append(rows, cli.Row(cli.Printable(f.Key), f.Limit, cli.Count(f.Admitted), cli.Count(f.Allowed),
			f.To.Unix-f.From.Unix, f.From, cli.Count(f.Calls), linesOf(f), verdict))
	}
	return rows
}

func falseRejectionRows(r oracle.RefusalReport) []string {
	rows := []string{cli.Row("FALSELY REJECTED", "LIMIT", "CALLS", "FIRST AT", "LINE", "COST", "SPARE TOKENS")}
	for _, k := range r.Keys[:min(len(r.Keys), maxShownKeys)] {
		rows = append(rows,
			cli.Row(cli.Printable(k.Key), k.Limit, cli.Count(k.Wrong), k.Began, k.Line, cli.Count(k.Cost), cli.Count(k.Spare)))
	}
	return rows
}

func limitVerdict(c cli.Colorizer, r oracle.Report) string {
	switch {
	case r.Nearest == nil:
		return c.Yellow("Nothing was admitted, so no limit was exceeded.")
	case r.Kept && r.Refusals.Wrong > 0:
		return "No limit was exceeded, but calls were falsely rejected."
	case r.Kept:
		return c.Green("No limit was exceeded.")
	}
	return c.Red(cli.Plural(len(r.Broken), "limit")+" exceeded.") + notShown(len(r.Broken))
}

func rejectionVerdict(c cli.Colorizer, r oracle.RefusalReport) string {
	switch {
	case !r.Judged:
		return c.Yellow("Rejections were not checked. There are " + tooManyRejections + ".")
	case r.Wrong == 0:
		return c.Green("No call was falsely rejected.")
	}
	return c.Red(cli.Plural(r.Wrong, "call")+" falsely rejected.") + notShown(len(r.Keys))
}

// notShown returns a note on truncated rows, or "".
func notShown(keys int) string {
	if keys <= maxShownKeys {
		return ""
	}
	return fmt.Sprintf(" %s more keys are not shown: use --output json to see all.", cli.Count(keys-maxShownKeys))
}

// linesOf lists the first line numbers in f's window.
func linesOf(f oracle.Finding) string {
	var words []string
	for _, l := range f.Lines[:min(len(f.Lines), maxShownLines)] {
		words = append(words, strconv.Itoa(l))
	}
	text := strings.Join(words, ", ")
	if f.Calls > maxShownLines {
		text += ", ..."
	}
	return text
}
