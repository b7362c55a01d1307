package callers

import (
	"encoding/csv"
	"fmt"
	"io"
	"iter"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/policy"
)

// WriteCSV writes a header and r.Rows, with a column per key part. It omits the total, so columns
// can be summed, and the notes, so check r.Complete. Names are escaped for spreadsheets and
// terminals. banned_until and strikes (the number of recent bans) are appended if r.CanBan or a row
// has either, and then spending_unknown if r.Total has that mark.
func (r *Report) WriteCSV(w io.Writer) error {
	return r.writeCSV(w, slices.Values(r.Rows), slices.ContainsFunc(r.Rows, LimitUsage.HasPenalty))
}

func (r *Report) writeCSV(w io.Writer, rows iter.Seq[LimitUsage], hasPenalty bool) error {
	out, asText := csv.NewWriter(w), newCellEscaper()
	number := func(n int64) string { return strconv.FormatInt(n, 10) }
	if r.Unit == policy.USD.String() {
		number = money.Format
	}
	names, end := r.Key, "resets"
	if len(names) == 0 {
		names = []string{"key"}
	}
	if r.Period == PeriodPrevious {
		end = "ended"
	}
	var cells []string
	for _, name := range names {
		cells = append(cells, asText(name))
	}
	header := slices.Concat(cells, []string{"spent", "reserved", "budget", "left", "unit", "amount", end})
	if r.CanBan || hasPenalty {
		header = append(header, "banned_until", "strikes")
	}
	width := len(header)
	if r.Total.SpendingUnknown {
		header = append(header, "spending_unknown")
	}
	_ = out.Write(header) // out.Error reports it
	var last LimitUsage
	var unit, amount string // escaped; most rows repeat them
	for u := range rows {
		if u.Unit != last.Unit || u.Amount != last.Amount {
			unit, amount, last = asText(u.Unit), asText(u.Amount), u
		}
		clear(cells)
		for at, p := range u.Parts[:min(len(u.Parts), len(names))] {
			if p.Name != names[at] { // a hash, a colliding ID, or a fallback address
				p.Value = p.Name + "=" + p.Value
			}
			cells[at] = asText(p.Value)
		}
		budget, left := number(u.Size), number(u.Left)
		if u.Amount == unlimited {
			budget, left = "", ""
		}
		line := append(cells, number(u.Spent), number(u.Reserved), budget, left, unit, amount, timeCell(u.Resets),
			timeCell(u.BannedUntil), strconv.Itoa(u.Strikes))[:width]
		if r.Total.SpendingUnknown {
			line = append(line, strconv.FormatBool(u.SpendingUnknown))
		}
		if err := out.Write(line); err != nil {
			return err
		}
	}
	out.Flush()
	return out.Error()
}

func timeCell(t *time.Time) string {
	if t == nil {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

// newCellEscaper returns a function that escapes unprintable characters, and puts an apostrophe
// before text that a spreadsheet could read as a formula, number, date or Boolean. Some locales
// also split cells at semicolons.
func newCellEscaper() func(string) string {
	const months = "jan(uary)?|feb(ruary)?|mar(ch)?|apr(il)?|may|june?|july?|aug(ust)?|sept?(ember)?|oct(ober)?|(nov|dec)(ember)?"
	converted := regexp.MustCompile(`^(\PL|(?i:(true|false) *$|(` + months + `)[-/., ]*\d[-/., \d]*$))`)
	return func(text string) string {
		var b strings.Builder
		if converted.MatchString(text) {
			b.WriteByte('\'')
		}
		for _, c := range text {
			switch {
			case c == ';':
				b.WriteString(";'")
			case unicode.IsPrint(c):
				b.WriteRune(c)
			default:
				fmt.Fprintf(&b, `\u%04x`, c)
			}
		}
		return b.String()
	}
}
