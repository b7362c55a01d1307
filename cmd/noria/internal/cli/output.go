package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/policy/strict"
)

// An Output is a command's output format.
type Output struct {
	Format string // text or json
}

// AddOutput defines --output.
func AddOutput(s Section, o *Output) {
	s.Add("output", "output", "output `FORMAT`: text or json", Of(&o.Format, "format", "text", Choice("text", "json")))
}

// Print writes data as JSON, or calls text.
func (o Output) Print(w io.Writer, data any, text func(io.Writer)) error {
	if o.Format != "json" {
		text(w)
		return nil
	}
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	return e.Encode(data)
}

// Table aligns rows of tab-separated cells.
func Table(w io.Writer, rows ...string) {
	t := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	for _, r := range rows {
		fmt.Fprintln(t, r)
	}
	_ = t.Flush() // nowhere to report it
}

// Row joins cells for Table.
func Row(cells ...any) string {
	texts := make([]string, len(cells))
	for i, c := range cells {
		texts[i] = fmt.Sprint(c)
	}
	return strings.Join(texts, "\t")
}

// A Colorizer adds ANSI colors if it is true.
type Colorizer bool

// Colorizer enables color if w is a terminal, unless NO_COLOR or TERM=dumb is set.
func (p *Process) Colorizer(w io.Writer) Colorizer {
	return Colorizer(IsTerminal(w) && p.ColorEnabled())
}

// ColorEnabled reports whether the environment allows color.
func (p *Process) ColorEnabled() bool { return p.Env["NO_COLOR"] == "" && p.Env["TERM"] != "dumb" }

// Style wraps s in an ANSI code.
func (c Colorizer) Style(code, s string) string {
	if !c {
		return s
	}
	return "\x1b[" + code + "m" + s + "\x1b[0m"
}

// Red returns s in red.
func (c Colorizer) Red(s string) string { return c.Style("31", s) }

// Green returns s in green.
func (c Colorizer) Green(s string) string { return c.Style("32", s) }

// Yellow returns s in yellow.
func (c Colorizer) Yellow(s string) string { return c.Style("33", s) }

// Bold returns s in bold.
func (c Colorizer) Bold(s string) string { return c.Style("1", s) }

// IsTerminal reports whether w is a terminal.
func IsTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0 && f.Name() != os.DevNull
}

// FormatDuration rounds d for display. bucket.Never is "never".
func FormatDuration(d time.Duration) string {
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

// Count formats n with commas between thousands.
func Count[N int | int64 | uint64](n N) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0 && s[i-1] != '-'; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// Printable escapes unprintable characters, so that client-chosen keys cannot control the terminal.
func Printable(s string) string {
	if !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return s
	}
	var b strings.Builder
	for _, r := range s {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			fmt.Fprintf(&b, "\\u%04x", r)
		}
	}
	return b.String()
}

// Plural returns n and word, with an s unless n is 1.
func Plural(n int, word string) string {
	if n == 1 {
		return "1 " + word
	}
	return Count(n) + " " + word + "s"
}
