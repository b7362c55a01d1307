package commands

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy/strict"
)

// An output is the format in which a command prints its data.
type output struct {
	format string // text or json
}

// addOutput defines --output.
func addOutput(s section, o *output) {
	s.add("output", "output", "`FORMAT` of the output: text or json", of(&o.format, "format", "text", choice("text", "json")))
}

// print writes data as JSON, or calls the function text to print it for people.
func (o output) print(w io.Writer, data any, text func(io.Writer)) error {
	if o.format != "json" {
		text(w)
		return nil
	}
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	return e.Encode(data)
}

// table writes rows in aligned columns. The cells of a row are separated by tabs.
func table(w io.Writer, rows ...string) {
	t := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	for _, r := range rows {
		fmt.Fprintln(t, r)
	}
	_ = t.Flush() // there is nowhere to report an error of the terminal
}

// row joins cells with tabs, for table.
func row(cells ...any) string {
	texts := make([]string, len(cells))
	for i, c := range cells {
		texts[i] = fmt.Sprint(c)
	}
	return strings.Join(texts, "\t")
}

// A paint colours words in the output. If its value is false, it leaves them plain.
type paint bool

// paint returns the paint for w. It colours words on a terminal, unless NO_COLOR or TERM=dumb is set.
func (p *process) paint(w io.Writer) paint {
	return paint(isTerminal(w) && p.coloured())
}

// coloured reports whether the environment allows colours.
func (p *process) coloured() bool { return p.env["NO_COLOR"] == "" && p.env["TERM"] != "dumb" }

func (c paint) in(code, s string) string {
	if !c {
		return s
	}
	return "\x1b[" + code + "m" + s + "\x1b[0m"
}

func (c paint) red(s string) string    { return c.in("31", s) }
func (c paint) green(s string) string  { return c.in("32", s) }
func (c paint) yellow(s string) string { return c.in("33", s) }
func (c paint) bold(s string) string   { return c.in("1", s) }

// isTerminal reports whether w is a terminal.
func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0 && f.Name() != os.DevNull
}

// lasting formats d for people. It rounds d, and returns "never" for a duration without end.
func lasting(d time.Duration) string {
	switch {
	case d == bucket.Never:
		return "never"
	case d >= time.Minute:
		return strict.Short(d.Round(time.Second))
	case d >= time.Second:
		return d.Round(10 * time.Millisecond).String()
	case d >= time.Millisecond:
		return d.Round(10 * time.Microsecond).String()
	}
	return d.String()
}

// count formats n with commas between thousands.
func count[N int | int64 | uint64](n N) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0 && s[i-1] != '-'; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}
