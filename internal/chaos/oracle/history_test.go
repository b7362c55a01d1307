package oracle

import (
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Times may have the forms that Python, databases and spreadsheets write.
func TestTimeTexts(t *testing.T) {
	ten := time.Date(2026, 3, 4, 10, 0, 0, 0, time.UTC)
	for text, after := range map[string]time.Duration{
		"2026-03-04 10:00:00Z":             0,
		"2026-03-04t10:00:00z":             0,
		"2026-03-04 10:00:00":              0,
		"2026-03-04T10:00:00.000001":       time.Microsecond,
		"2026-03-04 10:00:00,123":          123 * time.Millisecond,
		"2026-03-04 10:00:00.123456+00:00": 123456 * time.Microsecond,
		"2026-03-04 10:00:00.123456789+00": 123456789,
		"2026-03-04 11:00:00+01":           0,
		"2026-03-04 15:30:00+05:30":        0,
		"2026-03-04T06:30:00-0330":         0,
		"2026-03-04 09:30:00-00:30":        0,
		"2026-03-04 11:00:00 +01:00":       0,
		"2026-03-04 11:00:00 +0100 CET":    0,
		"2026-03-04 10:00:00.5 UTC":        time.Second / 2,
		"2026/3/4 9:00:00":                 -time.Hour,
		`2026\/03\/04 10:00:00`:            0,
		`2026-03-04T11:00:00\u002B01:00`:   0,
	} {
		c, err := parseCall([]byte(call("1/s", text, text, "")))
		if want := At(ten.Add(after)); err != nil || c.Began != want || c.Ended != want {
			t.Errorf("%s: %+v, %v; want %v", text, c, err, want)
		}
	}
}

// A time that is ambiguous, imprecise or impossible is rejected.
func TestBadTimeTexts(t *testing.T) {
	for _, text := range []string{
		"03/04/2026 10:00:00", "04.03.2026 10:00:00", "2026-03-04 10:00:00 CST", "2026-03-04 10:00:00 PM", "2026-03-04 10:00:00 GMT+1",
		"2026-03-04 10:00", "2026-03-04", "2026-02-30 10:00:00", "2026-03-04 25:00:00", "2026-03-04 10:00:00+99", "3026-03-04 10:00:00", "",
	} {
		if c, err := parseCall([]byte(call("1/s", text, text, ""))); err == nil {
			t.Errorf("%q is read as %v", text, c.Began)
		}
	}
}

// A cost may be any JSON number that is whole. It is never rounded.
func TestCosts(t *testing.T) {
	testtier.SkipUnderRace(t)
	for text, want := range map[string]int64{
		"1.0": 1, "0.0": 0, "-0.0": 0, "20.000": 20, "1e3": 1000, "1.5E+3": 1500, "100e-2": 1, "null": 1,
	} {
		if c, err := parseCall([]byte(call("1/s", 1, 2, `,"cost":`+text))); err != nil || c.Cost != want {
			t.Errorf("cost %s: %+v, %v; want %d", text, c, err, want)
		}
	}
	for _, text := range []string{
		"1.5", "1.00000000000000000001", "1e-1", "-1.0", "1e19", "18446744073709551617.0", "1e999999999", `"1"`, "true", "[1]",
	} {
		if c, err := parseCall([]byte(call("1/s", 1, 2, `,"cost":`+text))); err == nil {
			t.Errorf("cost %s is read as %d", text, c.Cost)
		}
	}
	if got, ok := parseCost("9007199254740993.0"); !ok || got != 1<<53+1 { // a float64 cannot hold it
		t.Errorf("2^53 + 1 is read as %d, %v", got, ok)
	}
}
