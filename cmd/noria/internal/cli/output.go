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
	"github.com/noriahq/noria/bucket/policy/strict"
)

// An Output is the format in which a command prints its data.
type Output struct {
	Format string // text or json
}

// AddOutput defines --output.
func AddOutput(s Section, o *Output) {
	s.Add("output", "output", "output `FORMAT`: text or json", Of(&o.Format, "format", "text", Choice("text", "json")))
}

// Print writes data as JSON, or calls the function text to print it for people.
func (o Output) Print(w io.Writer, data any, text func(io.Writer)) error {
	if o.Format != "json" {
		text(w)
		return nil
	}
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	return e.Encode(data)
}

// Table writes rows in aligned columns. The cells of a row are separated by tabs.
func Table(w io.Writer, rows ...string) {
	t := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	for _, r := range rows {
		fmt.Fprintln(t, r)
	}
	_ = t.Flush() // there is nowhere to report an error of the terminal
}

// Row joins cells with tabs, for table.
func Row(cells ...any) string {
	texts := make([]string, len(cells))
	for i, c := range cells {
		texts[i] = fmt.Sprint(c)
	}
	return strings.Join(texts, "\t")
}

// A Paint colours words in the output. If its value is false, it leaves them plain.
type Paint bool

// Paint returns the paint for w. It colours words on a terminal, unless NO_COLOR or TERM=dumb is set.
func (p *Process) Paint(w io.Writer) Paint {
	return Paint(IsTerminal(w) && p.Coloured())
}

// Coloured reports whether the environment allows colours.
func (p *Process) Coloured() bool { return p.Env["NO_COLOR"] == "" && p.Env["TERM"] != "dumb" }

// In returns s in the style that the ANSI code selects.
func (c Paint) In(code, s string) string {
	if !c {
		return s
	}
	return "\x1b[" + code + "m" + s + "\x1b[0m"
}

// Red returns s in red.
func (c Paint) Red(s string) string { return c.In("31", s) }

// Green returns s in green.
func (c Paint) Green(s string) string { return c.In("32", s) }

// Yellow returns s in yellow.
func (c Paint) Yellow(s string) string { return c.In("33", s) }

// Bold returns s in bold.
func (c Paint) Bold(s string) string { return c.In("1", s) }

// IsTerminal reports whether w is a terminal.
func IsTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0 && f.Name() != os.DevNull
}

// Lasting formats d for people. It rounds d, and returns "never" for a duration without end.
func Lasting(d time.Duration) string {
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

// Printable escapes the unprintable characters in s, which could move a terminal's cursor. Clients can choose any
// bytes for a key.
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
