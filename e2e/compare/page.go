package main

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
)

// comparisonPage is the page of the manual that has the tables, relative to a checkout.
const comparisonPage = "docs/background/comparison.md"

// A page is Markdown that is being written.
type page struct{ bytes.Buffer }

func (p *page) para(format string, args ...any) { fmt.Fprintf(p, format+"\n\n", args...) }

// head begins a table. All columns except the first are aligned to the right.
func (p *page) head(cells ...string) {
	p.row(cells...)
	p.WriteString("|---|" + strings.Repeat("---:|", len(cells)-1) + "\n")
}

func (p *page) row(cells ...string) { fmt.Fprintf(p, "| %s |\n", strings.Join(cells, " | ")) }

func (p *page) endTable() { p.WriteString("\n") }

// replaceTable replaces the lines that a command owns in the page at path.
func replaceTable(path, command string, table []byte) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	begin, end := []byte("<!-- `make compare-"+command+"` writes the lines from here -->\n\n"), []byte("<!-- to here -->\n")
	before, rest, _ := bytes.Cut(text, begin)
	_, after, found := bytes.Cut(rest, end)
	if !found {
		return fmt.Errorf("%s lacks the lines %q and %q", path, begin, end)
	}
	return os.WriteFile(path, slices.Concat(before, begin, table, end, after), 0o644)
}

// rounded formats v with the given number of significant digits.
func rounded(v float64, digits int) string {
	v, _ = strconv.ParseFloat(fmt.Sprintf("%.*g", digits, v), 64) // it parses its own format
	if v >= 1000 {
		return formatCount(int64(v))
	}
	return strconv.FormatFloat(v, 'f', -1, 64)
}

// formatCount groups the digits of n, which must not be negative.
func formatCount(n int64) string {
	if n < 1000 {
		return strconv.FormatInt(n, 10)
	}
	return fmt.Sprintf("%s,%03d", formatCount(n/1000), n%1000)
}
