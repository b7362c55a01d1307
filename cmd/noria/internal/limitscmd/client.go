// Package limitscmd implements the usage, limits and api-keys commands over the admin API. Text from a
// node goes through cli.Printable before it reaches a terminal.
package limitscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"strings"
	"syscall"
	"time"
	"unicode"
	"unicode/utf16"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/ctl"
	"github.com/noriahq/noria/internal/admin/callers"
)

// A client calls the admin API and prints the responses.
type client struct {
	node ctl.Client
	p    *cli.Process
}

// newClient also defines cmd's connection and output flags.
func newClient(p *cli.Process, cmd *cobra.Command) *client {
	c := &client{p: p}
	c.node.AddAdmin(cmd)
	return c
}

// get omits empty parameters.
func (c *client) get(ctx context.Context, path string, query url.Values, to any) error {
	query = maps.Clone(query)
	maps.DeleteFunc(query, func(_ string, values []string) bool { return len(values) == 0 || values[0] == "" })
	if len(query) > 0 {
		path += "?" + query.Encode()
	}
	return c.node.Get(ctx, path, to)
}

func (c *client) post(ctx context.Context, path string, q, to any) error {
	err := c.node.Post(ctx, path, q, to)
	for _, lost := range []error{context.DeadlineExceeded, io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET} {
		if e := (*cli.Exit)(nil); errors.Is(err, lost) && errors.As(err, &e) {
			e.Err = fmt.Errorf(`%w; the change may have been applied: check "noria limits history"`, e.Err)
			break
		}
	}
	return err
}

// eachPage calls use for each page of a list. use returns the next cursor, or "" to stop.
func eachPage[Page any](ctx context.Context, c *client, path string, query url.Values, use func(Page) (next string)) error {
	own := url.Values{}
	maps.Copy(own, query)
	for {
		var page Page
		if err := c.get(ctx, path, own, &page); err != nil {
			return err
		}
		next := use(page)
		if next == "" {
			return nil
		}
		if next == own.Get("after") {
			return &cli.Exit{Status: cli.StatusFailed, Err: fmt.Errorf("node at %s returned the same page twice", c.node.Admin)}
		}
		own.Set("after", next)
	}
}

func (c *client) print(data any, text func(io.Writer)) error {
	if c.node.Out.Format != "json" {
		return c.node.Out.Print(c.p.Stdout, data, text)
	}
	var line strings.Builder
	if err := c.node.Out.Print(&line, data, text); err != nil {
		return err
	}
	_, err := fmt.Fprintln(c.p.Stdout, printableJSON(strings.TrimSuffix(line.String(), "\n")))
	return err
}

// printableJSON escapes the terminal control characters that package json leaves in strings.
func printableJSON(text string) string {
	if !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return text
	}
	var b strings.Builder
	for _, r := range text {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	return b.String()
}

func (c *client) warn(warnings ...string) {
	for _, w := range warnings {
		fmt.Fprintf(c.p.Stderr, "%s %s\n", c.p.Colorizer(c.p.Stderr).Yellow("warning:"), cli.Printable(w))
	}
}

// replicationText returns text such as "on 3 of 3 nodes, saved".
func replicationText(o callers.Outcome) string {
	text := fmt.Sprintf("on %d of %s", o.Members-len(o.Missing), cli.Plural(o.Members, "node"))
	if o.Saved {
		return text + ", saved"
	}
	return text
}

// cell escapes text for a table, with "-" for none.
func cell(text string) string {
	if text == "" {
		return "-"
	}
	return cli.Printable(text)
}

// formatTime uses UTC, so that pasted output is unambiguous. It returns none for nil.
func formatTime(t *time.Time, none string) string {
	if t == nil {
		return none
	}
	return t.UTC().Format("2006-01-02 15:04:05 UTC")
}
