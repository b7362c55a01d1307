package oracle

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// A Ledger verifies a recorded history of calls. Kept means that no limit was exceeded, and Broken
// lists the violations. Nearest is the worst time window, and Over its tokens above the limit.

func verifyHistory(t *testing.T, history string) Report {
	t.Helper()
	l := Ledger{Skew: 100 * time.Millisecond}
	if err := ReadHistory(strings.NewReader(history), l.Add); err != nil {
		t.Fatal(err)
	}
	r, err := l.Judge()
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// call returns a line of a history: an admitted call for one token. The last argument has further JSON fields.
func call(limit string, began, ended any, more string) string {
	quoted := func(at any) string {
		if s, ok := at.(string); ok {
			return `"` + s + `"`
		}
		return fmt.Sprint(at)
	}
	if !strings.Contains(more, `"admitted"`) {
		more = `,"admitted":true` + more
	}
	return fmt.Sprintf(`{"key":"k","limit":%q,"began":%s,"ended":%s%s}`+"\n", limit, quoted(began), quoted(ended), more)
}

// For each kind of limit, a history that uses the limit fully is accepted, and one more token breaks it.
func TestLedgerKinds(t *testing.T) {
	for _, c := range []struct {
		name    string
		history string
		want    int64 // tokens above the limit
		calls   int   // number of calls in the worst window; 0 for any
	}{
		{"quota", call("quota 2", 1, 2, "") + call("quota 2", 3, 4, ""), 0, 2},
		{"quota exceeded", call("quota 2", 1, 2, `,"cost":2`) + call("quota 2", 1e8, 2e8, ""), 1, 2},
		{"gigabytes", call("quota 5000000000", 1, 2, `,"cost":2000000000`) + call("quota 5000000000", 3, 4, `,"cost":3000000001`), 1, 2},
		{
			"largest quota", call("quota 100000000000000000 per year", 1, 2, `,"cost":100000000000000000`) +
				call("quota 100000000000000000 per year", 3, 4, ""), 1, 2,
		},
		{"rate", call("1/s", 0, 0.1, "") + call("1/s", 1, 1.1, ""), 0, 1},
		{"rate exceeded by a nanosecond", call("1/s", 0.1, 0.2, "") + call("1/s", 1, "1970-01-01T00:00:01.099999999Z", ""), 1, 2},
		{"rate just kept", call("1/s", 0.1, 0.2, "") + call("1/s", 1, "1970-01-01T00:00:01.1Z", ""), 0, 0},
		{
			"month in Tokyo", call("quota 1 per month in Asia/Tokyo", "2026-01-31T14:59:58Z", "2026-01-31T14:59:59Z", "") +
				call("quota 1 per month in Asia/Tokyo", "2026-01-31T15:00:01Z", "2026-01-31T15:00:02Z", ""), 0, 1,
		},
		{
			"month in Tokyo exceeded", call("quota 1 per month in Asia/Tokyo", "2026-01-31T15:00:01Z", "2026-01-31T15:00:02Z", "") +
				call("quota 1 per month in Asia/Tokyo", "2026-02-28T14:59:58Z", "2026-02-28T14:59:59Z", ""), 1, 2,
		},
		{"window", call("window 1 per 1m", 59, 59.5, "") + call("window 1 per 1m", 60.5, 61, ""), 0, 1},
		{"window exceeded", call("window 1 per 1m", 60.5, 60.6, "") + call("window 1 per 1m", 119, 119.5, ""), 1, 2},
		{"window, by another clock", call("window 1 per 1m", 60.5, 60.6, "") + call("window 1 per 1m", 119, 119.95, ""), 0, 0},
		{
			"two windows exceeded",
			call("window 1 per 1m", 59, 61, `,"cost":1`) + call("window 1 per 1m", 59, 61, "") + call("window 1 per 1m", 59, 61, ""), 1, 3,
		},
		{"concurrency", call("concurrency 1", 1, 2, `,"released":3`) + call("concurrency 1", 2.5, 3, `,"released":4`), 0, 1},
		{"concurrency exceeded", call("concurrency 1", 1, 2, `,"released":3`) + call("concurrency 1", 2.5, 2.9, `,"released":4`), 1, 2},
		{"an id is charged once", call("quota 1", 1, 2, `,"id":"a"`) + call("quota 1", 1, 2, `,"id":"a"`), 0, 1},
		{"two ids are charged twice", call("quota 1", 1, 2, `,"id":"a"`) + call("quota 1", 1, 2, `,"id":"b"`), 1, 2},
		{
			// within the rate
			"charged when nobody saw it", call("1/s", 0, 0.1, "") + call("1/s", 1.01, 1.02, `,"id":"a","admitted":null`) +
				call("1/s", 1.9, 1.91, `,"id":"a"`) + call("1/s", 2.02, 2.03, ""), 0, 0,
		},
		{
			"denied and unanswered",
			call("quota 1", 1, 2, `,"cost":1`) + call("quota 1", 1, 2, `,"admitted":false`) +
				call("quota 1", 1, 2, `,"admitted":null`), 0, 1,
		},
		{"exempt", call("quota 1", 1, 2, "") + call("quota 1", 1, 2, `,"exempt":true`), 0, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := verifyHistory(t, c.history)
			if r.Nearest == nil {
				t.Fatal("nothing was found")
			}
			if r.Nearest.Over != c.want || r.Kept != (c.want <= 0) || c.calls != 0 && r.Nearest.Calls != c.calls {
				t.Errorf("found %+v, kept %v; want %d tokens over by %d calls", *r.Nearest, r.Kept, c.want, c.calls)
			}
		})
	}
}

// A finding has the times of its window in the format of the history, and the lines of its calls.
func TestFinding(t *testing.T) {
	history := "\ufeff" + call("1/m burst 2", 0.5, 1, "") + "\r\n" + call("1/m burst 2", 100, 100.5, "") +
		call("1/m burst 2", 101, 101.25, `,"cost":2,"colour":"red"`)
	r := verifyHistory(t, strings.ReplaceAll(history, "\n", "\r\n"))
	want := Finding{
		Key: "k", Limit: "1/m burst 2", From: Moment{100 * time.Second, true}, To: Moment{101250 * time.Millisecond, true},
		Calls: 2, Admitted: 3, Allowed: 2, Over: 1, Lines: []int{3, 4},
	}
	if diff := cmp.Diff([]Finding{want}, r.Broken); diff != "" {
		t.Error(diff)
	}
	if got := fmt.Sprint(want.From, " ", want.To, " ", At(time.Unix(1, 5))); got != "100 101.25 1970-01-01T00:00:01.000000005Z" {
		t.Errorf("moments are %q", got)
	}
}

func TestBadLines(t *testing.T) {
	good := call("1/s", 1, 2, "")
	for _, c := range []struct{ line, want string }{
		{`not json`, `is not a JSON object, expected one per line, such as {"key"`},
		{`{"key":"k"`, "is not a JSON object"},
		{`{"limit":"1/s","began":1,"ended":2,"admitted":true}`, "key is missing"},
		{`{"key":7}`, "key is a JSON number, expected a string"},
		{`{"key":"k","began":1,"ended":2,"admitted":true}`, "limit is missing"},
		{`{"key":"k","limit":"1/s","ended":2,"admitted":true}`, "began is missing"},
		{`{"key":"k","limit":"1/s","began":1,"admitted":true}`, "ended is missing"},
		{`{"key":"k","limit":"1/s","began":1,"ended":2}`, "admitted is missing: true, false, or null"},
		{call("1/s", 1, 2, `,"admitted":"yes"`), `admitted is "yes", expected true, false`},
		{call("1/s", 1, 2, `,"cost":1.5`), "cost is 1.5, expected a whole number"},
		{call("1/s", 1, 2, `,"cost":-1`), "cost is -1, expected a whole number from 0"},
		{call("1/fortnight", 1, 2, ""), "fortnight"},
		{call("1/s", 2, 1, ""), "ended 1 is before began 2: use the same clock for both"},
		{call("1/s", int64(1766359613123), int64(1766359613124), ""), "numbers are seconds; divide milliseconds by 1,000"},
		{call("1/s", "yesterday", 2, ""), `began "yesterday": expected a timestamp such as "2026-01-31T08:00:00.123456789Z"`},
		{call("1/s", "3026-01-31T08:00:00Z", 2, ""), "is in the year 3026"},
		{call("1/s", "[1]", 2, ""), "expected a timestamp such as"},
		{`{"key":"` + strings.Repeat("k", maxLine) + `"}`, "is longer than 1048576 bytes"},
	} {
		l := Ledger{}
		err := ReadHistory(strings.NewReader(good+c.line+"\n"+good), l.Add)
		if err == nil || !strings.HasPrefix(err.Error(), "line 2: ") || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%.80q: %v\nwant line 2 and %q", c.line, err, c.want)
		}
	}
}

// A Ledger keeps a limited number of calls, and none that were denied.
func TestLedgerIsBounded(t *testing.T) {
	l := Ledger{MaxKept: 3}
	denied := strings.Repeat(call("quota 1", 1, 2, `,"admitted":false`), 100)
	err := ReadHistory(strings.NewReader(denied+strings.Repeat(call("quota 1", 1, 2, ""), 4)), l.Add)
	if err == nil || !strings.Contains(err.Error(), "line 104: more than 3 admitted calls") {
		t.Errorf("4 calls where 3 are kept: %v", err)
	}
}

// Times as numbers are exact to a nanosecond. Finer times are rounded so that a call becomes longer and never shorter.
func TestSeconds(t *testing.T) {
	for text, want := range map[string][2]time.Duration{
		"1766359613.123456789": {1766359613123456789, 1766359613123456789},
		"0.0000000015":         {1, 2},
		"-0.0000000015":        {-2, -1},
		"1.5e-3":               {1500000, 1500000},
		"12":                   {12e9, 12e9},
		"-0.5":                 {-5e8, -5e8},
		"1e3":                  {1e12, 1e12},
	} {
		down, err1 := parseMoment([]byte(text), false)
		up, err2 := parseMoment([]byte(text), true)
		if got := [2]time.Duration{down.Unix, up.Unix}; got != want || err1 != nil || err2 != nil {
			t.Errorf("%s is %v, %v, %v; want %v", text, got, err1, err2, want)
		}
	}
	if _, err := parseMoment([]byte("1e999999999"), false); err == nil {
		t.Error("1e999999999 seconds are a time")
	}
}

// Compressed histories are accepted, and a truncated one is an error.
func TestCompressed(t *testing.T) {
	var zipped bytes.Buffer
	w := gzip.NewWriter(&zipped)
	if _, err := w.Write([]byte(strings.Repeat(call("quota 1", 1, 2, ""), 2))); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	if r := verifyHistory(t, zipped.String()); r.Calls != 2 || r.Kept {
		t.Errorf("two calls of a quota of 1, compressed: %+v", r)
	}
	if err := ReadHistory(bytes.NewReader(zipped.Bytes()[:zipped.Len()-9]), new(Ledger).Add); err == nil {
		t.Error("a history that is cut off is read")
	}
}

// Any file is either a history or an error, and each parsed call can be written and parsed again.
func FuzzReadHistory(f *testing.F) {
	f.Add([]byte(call("1/s burst 5", 1, 2.5, `,"id":"x","released":1e1`)))
	f.Add([]byte(call("quota 5 per day", "2026-01-31T08:00:00.5+09:00", "2026-01-31T08:00:01Z", `,"admitted":null`)))
	f.Add([]byte("\ufeff{}\r\n"))
	f.Add([]byte{0x1f, 0x8b, 8, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		var calls []Call
		var l Ledger
		_ = ReadHistory(bytes.NewReader(b), func(line int, c *Call) error {
			calls = append(calls, *c)
			return l.Add(line, c)
		})
		var text []byte
		for i := range calls {
			var err error
			if text, err = calls[i].AppendLine(text); err != nil {
				t.Fatal(err)
			}
		}
		var again []Call
		err := ReadHistory(bytes.NewReader(text), func(_ int, c *Call) error { again = append(again, *c); return nil })
		equal := slices.EqualFunc(calls, again, func(a, b Call) bool {
			if a.Outcome == Unanswered {
				a.Ended, b.Ended = Moment{}, Moment{} // ignored for unanswered calls
			}
			return a == b
		})
		if err != nil || !equal {
			t.Errorf("%q is read as %+v, written as %s and read as %+v, %v", b, calls, text, again, err)
		}
	})
}

// A sum that overflowed would look like a limit that was kept.
func TestTooManyTokens(t *testing.T) {
	history := strings.Repeat(call("quota 100000000000000000", 1, 2, `,"cost":100000000000000000`), 100)
	if err := ReadHistory(strings.NewReader(history), new(Ledger).Add); err == nil ||
		!strings.Contains(err.Error(), "line 47: the total cost exceeds") {
		t.Errorf("error %v, want one about the sum at line 47", err)
	}
}
