package money

import (
	"errors"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket"
)

func TestLimits(t *testing.T) {
	for _, c := range [][3]string{ // text, canonical text, the same in tokens
		{"quota 20 per day", "quota 20.00 per day", "quota 20000000000 per day"},
		{
			" QUOTA\u00a05_000.5 per month in Etc/GMT+10", "quota 5000.50 per month in Etc/GMT+10",
			"quota 5000500000000 per month in Etc/GMT+10",
		},
		{"quota 100000000", "quota 100000000.00", "quota 100000000000000000"},
		{"window 0.000000001 per 5h", "window 0.000000001 per 5h", "window 1 per 5h"},
		{"1/s", "1.00/s", "1000000000/s"},
		{"5000/30d burst 12.5", "5000.00/30d burst 12.50", "5000000000000/30d burst 12500000000"},
		{"sliding 100000000 per 5h", "sliding 100000000.00 per 5h", "sliding 100000000000000000 per 5h"},
		{"Sliding 2.5 per 5h ban 15m to 2h", "sliding 2.50 per 5h ban 15m to 2h", "sliding 2500000000 per 5h ban 15m to 2h"},
		{"5/h burst 2 ban 15m", "5.00/h burst 2.00 ban 15m", "5000000000/h burst 2000000000 ban 15m"},
		{"deny", "deny", "deny"},
	} {
		l, err := ParseLimit(c[0])
		if err != nil || FormatLimit(l) != c[1] || l.String() != c[2] {
			t.Errorf("%q is %q, %q, %v; want %q, %q", c[0], FormatLimit(l), l, err, c[1], c[2])
		}
	}
}

// Errors use dollars, and the columns of the original text.
func TestLimitErrors(t *testing.T) {
	for text, want := range map[string]string{
		"quota $20 per day":          "without a currency",
		"20USD/d":                    "without a currency",
		"quota 20,00 per day":        "a decimal point",
		"quota 1e3":                  "a decimal number without an exponent",
		"1e3/d":                      "a decimal number without an exponent",
		"quota -5":                   "without a sign",
		"quota .5":                   "such as 20 or 0.25",
		"quota 0.00":                 "more than 0 dollars",
		"quota 0.0000000001":         "at most 9 decimal places",
		"quota 100000000.01":         "at most 100000000 dollars",
		"quota 99999999999999999999": "at most 100000000 dollars",
		"20":                         `"quota 20.00 per month"`,
		"61/m":                       "one dollar per second",
		"1.000000001/30d burst 9999": "cannot be represented exactly",
		"quota 20.00 per dai":        `"quota 20.00 per dai": column 17`,
		"qouta 20.00":                `did you mean "quota"`,
	} {
		if _, err := ParseLimit(text); !errors.Is(err, bucket.ErrLimit) || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func FuzzParseLimit(f *testing.F) {
	for _, s := range []string{
		"quota 20.00 per day in Asia/Tokyo", "1.5/10s burst 3 queue 2", "1/m queue 2 burst 3", "window 1 per 5h",
		"sliding 1.5 per 1h ban 1m to 1d", "concurrency 3", "\v1/s", "quota\u00851",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		l, err := ParseLimit(s)
		if err != nil {
			return
		}
		if again, err := ParseLimit(FormatLimit(l)); err != nil || again != l || l.Validate() != nil {
			t.Errorf("%q is %v, and then %v, %v", s, l, again, err)
		}
	})
}
