package bucket

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

func windowAt(t testing.TB, l Limit, wall time.Time) (start, end time.Time) {
	t.Helper()
	at, err := kindOf(&l).windows(l)
	if err != nil {
		t.Fatal(err)
	}
	return at(wall)
}

func TestWindows(t *testing.T) {
	for _, tt := range []struct {
		limit, at, start, end string // times in UTC
		why                   string
	}{
		{"window 1 per 1m", "2025-03-04T05:06:07.8Z", "2025-03-04T05:06:00Z", "2025-03-04T05:07:00Z", ""},
		{"window 1 per 7s", "1970-01-01T00:00:06.999Z", "1970-01-01T00:00:00Z", "1970-01-01T00:00:07Z", ""},
		{"window 1 per 7s", "1970-01-01T00:00:07Z", "1970-01-01T00:00:07Z", "1970-01-01T00:00:14Z", ""},
		{"window 1 per 7s", "1969-12-31T23:59:59.5Z", "1969-12-31T23:59:53Z", "1970-01-01T00:00:00Z", "before the epoch"},
		{"window 1 per 7d", "1970-01-10T00:00:00Z", "1970-01-08T00:00:00Z", "1970-01-15T00:00:00Z", "not weeks: 1970 began on a Thursday"},
		{"window 1 per 100000d", "2025-01-01T00:00:00Z", "1970-01-01T00:00:00Z", "2243-10-17T00:00:00Z", ""},

		{"quota 1 per hour", "2025-12-31T23:59:59.9Z", "2025-12-31T23:00:00Z", "2026-01-01T00:00:00Z", ""},
		{"quota 1 per day", "2024-02-29T12:00:00Z", "2024-02-29T00:00:00Z", "2024-03-01T00:00:00Z", "leap day"},
		{"quota 1 per week", "2024-12-29T23:59:59Z", "2024-12-23T00:00:00Z", "2024-12-30T00:00:00Z", "Sunday"},
		{"quota 1 per week", "2024-12-30T00:00:00Z", "2024-12-30T00:00:00Z", "2025-01-06T00:00:00Z", "Monday, over a year's end"},
		{"quota 1 per week", "1970-01-01T00:00:00Z", "1969-12-29T00:00:00Z", "1970-01-05T00:00:00Z", ""},
		{"quota 1 per month", "2024-02-29T12:00:00Z", "2024-02-01T00:00:00Z", "2024-03-01T00:00:00Z", "leap year"},
		{"quota 1 per month", "2100-02-28T12:00:00Z", "2100-02-01T00:00:00Z", "2100-03-01T00:00:00Z", "no leap year"},
		{"quota 1 per month", "2025-12-31T23:59:59Z", "2025-12-01T00:00:00Z", "2026-01-01T00:00:00Z", ""},
		{"quota 1 per year", "2024-12-31T23:59:59Z", "2024-01-01T00:00:00Z", "2025-01-01T00:00:00Z", ""},

		{"quota 1 per month from day 15", "2025-01-14T23:59:59Z", "2024-12-15T00:00:00Z", "2025-01-15T00:00:00Z", "over a year's end"},
		{"quota 1 per month from day 15", "2025-01-15T00:00:00Z", "2025-01-15T00:00:00Z", "2025-02-15T00:00:00Z", ""},
		{"quota 1 per month from day 31", "2024-02-28T12:00:00Z", "2024-01-31T00:00:00Z", "2024-02-29T00:00:00Z", "leap year"},
		{"quota 1 per month from day 31", "2025-02-28T12:00:00Z", "2025-02-28T00:00:00Z", "2025-03-31T00:00:00Z", "back to the 31st"},
		{"quota 1 per month from day 29", "2100-03-01T12:00:00Z", "2100-02-28T00:00:00Z", "2100-03-29T00:00:00Z", "no leap year"},
		{
			"quota 1 per month from day 30 in Europe/Berlin", "2025-03-29T23:00:00Z", "2025-03-29T23:00:00Z",
			"2025-04-29T22:00:00Z", "summer time",
		},
		{
			"quota 1 per month from day 4 in America/Sao_Paulo", "2018-11-20T00:00:00Z", "2018-11-04T03:00:00Z",
			"2018-12-04T02:00:00Z", "begins at 1:00",
		},
		{
			"quota 1 per month from day 30 in Pacific/Apia", "2011-12-30T10:00:00Z", "2011-12-30T10:00:00Z",
			"2012-01-29T10:00:00Z", "there was no 30th",
		},

		{"quota 1 per day in Europe/Berlin", "2025-03-30T12:00:00Z", "2025-03-29T23:00:00Z", "2025-03-30T22:00:00Z", "23 h"},
		{"quota 1 per day in Europe/Berlin", "2025-10-26T12:00:00Z", "2025-10-25T22:00:00Z", "2025-10-26T23:00:00Z", "25 h"},
		{"quota 1 per hour in Europe/Berlin", "2025-10-26T00:30:00Z", "2025-10-26T00:00:00Z", "2025-10-26T01:00:00Z", "2 o'clock"},
		{"quota 1 per hour in Europe/Berlin", "2025-10-26T01:30:00Z", "2025-10-26T01:00:00Z", "2025-10-26T02:00:00Z", "2 o'clock again"},
		{"quota 1 per month in Asia/Tokyo", "2025-05-31T15:00:00Z", "2025-05-31T15:00:00Z", "2025-06-30T15:00:00Z", ""},
		{"quota 1 per year in Pacific/Kiritimati", "2025-12-31T10:00:00Z", "2025-12-31T10:00:00Z", "2026-12-31T10:00:00Z", "UTC+14"},
		{"quota 1 per day in Etc/GMT+12", "2025-06-01T11:59:59Z", "2025-05-31T12:00:00Z", "2025-06-01T12:00:00Z", "UTC-12"},
		{"quota 1 per hour in Asia/Kolkata", "2025-06-01T11:45:00Z", "2025-06-01T11:30:00Z", "2025-06-01T12:30:00Z", "UTC+5:30"},
		{"quota 1 per hour in Asia/Kathmandu", "2025-06-01T11:10:00Z", "2025-06-01T10:15:00Z", "2025-06-01T11:15:00Z", "UTC+5:45"},

		{"quota 1 per day in America/Sao_Paulo", "2018-11-04T12:00:00Z", "2018-11-04T03:00:00Z", "2018-11-05T02:00:00Z", "begins at 1:00"},
		{"quota 1 per day in America/Sao_Paulo", "2018-11-04T02:59:59Z", "2018-11-03T03:00:00Z", "2018-11-04T03:00:00Z", "the day before"},
		{
			"quota 1 per day in America/Sao_Paulo", "2019-02-17T02:30:00Z", "2019-02-16T02:00:00Z",
			"2019-02-17T03:00:00Z", "25 h, set back at midnight",
		},
		{"quota 1 per day in Asia/Beirut", "2022-03-27T12:00:00Z", "2022-03-26T22:00:00Z", "2022-03-27T21:00:00Z", "begins at 1:00"},
		{"quota 1 per day in America/St_Johns", "2006-10-29T02:30:30Z", "2006-10-29T02:30:00Z", "2006-10-30T03:30:00Z", "the first 0:00"},
		{
			"quota 1 per day in America/St_Johns", "2006-10-29T03:00:00Z", "2006-10-29T02:30:00Z",
			"2006-10-30T03:30:00Z", "set back at 0:01 to 23:01",
		},
		{"quota 1 per day in America/St_Johns", "2006-10-29T03:30:00Z", "2006-10-29T02:30:00Z", "2006-10-30T03:30:00Z", "the second 0:00"},
		{"quota 1 per day in Pacific/Apia", "2011-12-30T09:59:59Z", "2011-12-29T10:00:00Z", "2011-12-30T10:00:00Z", "the 29th"},
		{
			"quota 1 per day in Pacific/Apia", "2011-12-30T10:00:00Z", "2011-12-30T10:00:00Z", "2011-12-31T10:00:00Z",
			"the 31st: there was no 30th",
		},
		{"quota 1 per week in Pacific/Apia", "2011-12-30T10:00:00Z", "2011-12-26T10:00:00Z", "2012-01-01T10:00:00Z", "6 days"},
		{
			"quota 1 per day in Pacific/Kwajalein", "1969-10-01T00:00:00Z", "1969-09-29T13:00:00Z",
			"1969-10-01T12:00:00Z", "47 h: set back by 23",
		},

		{"quota 1 per day in Australia/Lord_Howe", "2024-04-06T20:00:00Z", "2024-04-06T13:00:00Z", "2024-04-07T13:30:00Z", "24:30 h"},
		{
			"quota 1 per hour in Australia/Lord_Howe", "2024-04-06T14:30:00Z", "2024-04-06T14:00:00Z",
			"2024-04-06T15:30:00Z", "set back from 2:00 to 1:30",
		},
		{
			"quota 1 per hour in Australia/Lord_Howe", "2024-04-06T15:29:59Z", "2024-04-06T14:00:00Z",
			"2024-04-06T15:30:00Z", "1:30 for the second time",
		},
		{
			"quota 1 per hour in Australia/Lord_Howe", "2024-10-05T15:00:00Z", "2024-10-05T14:30:00Z",
			"2024-10-05T15:30:00Z", "forward from 2:00 to 2:30",
		},
		{"quota 1 per hour in Australia/Lord_Howe", "2024-10-05T15:30:00Z", "2024-10-05T15:30:00Z", "2024-10-05T16:00:00Z", "30 min"},

		{
			"quota 1 per day in Europe/Berlin", "2149-07-01T00:00:00Z", "2149-06-30T22:00:00Z", "2149-07-01T22:00:00Z",
			"by the rule of the last years",
		},
		{
			"quota 1 per year in Europe/Berlin", "2040-12-31T12:00:00Z", "2039-12-31T23:00:00Z",
			"2040-12-31T23:00:00Z", "ZoneBounds ends before this day",
		},
		{"quota 1 per day in America/New_York", "2096-12-31T23:00:00Z", "2096-12-31T05:00:00Z", "2097-01-01T05:00:00Z", "and this"},
		{"quota 1 per hour in America/New_York", "2096-12-31T23:00:00Z", "2096-12-31T23:00:00Z", "2097-01-01T00:00:00Z", "and this"},
		{"quota 1 per hour in Pacific/Chatham", "2040-12-31T00:30:00Z", "2040-12-31T00:15:00Z", "2040-12-31T01:15:00Z", "and this"},
		{"quota 1 per hour in Pacific/Chatham", "2040-12-31T00:05:00Z", "2040-12-30T23:15:00Z", "2040-12-31T00:15:00Z", "and before it"},
	} {
		l, err := ParseLimit(tt.limit)
		if err != nil {
			t.Fatal(err)
		}
		at, err := time.Parse(time.RFC3339, tt.at)
		if err != nil {
			t.Fatal(err)
		}
		start, end := windowAt(t, l, at)
		if got, want := formatWindow(start, end), tt.start+" "+tt.end; got != want {
			t.Errorf("%s at %s: window %s, want %s (%s)", tt.limit, tt.at, got, want, tt.why)
		}
	}
}

func formatWindow(start, end time.Time) string {
	return start.Format(time.RFC3339Nano) + " " + end.Format(time.RFC3339Nano)
}

func TestWindowsAreContiguousAndDisjoint(t *testing.T) {
	zones := zoneNames(t)
	rapid.Check(t, func(t *rapid.T) {
		l := drawWindow(t, zones)
		at, err := kindOf(&l).windows(l)
		if err != nil {
			t.Fatal(err)
		}
		wall := drawWall(t)
		start, end := at(wall.In(time.FixedZone("elsewhere", 3600)))
		if wall.Before(start) || !wall.Before(end) {
			t.Fatalf("%v: window %s is not around %v", l, formatWindow(start, end), wall)
		}
		inside := start.Add(time.Duration(rapid.Int64Range(0, int64(end.Sub(start)-1)).Draw(t, "inside")))
		for _, other := range []time.Time{start, inside, end.Add(-1)} {
			if s, e := at(other); s != start || e != end {
				t.Fatalf("%v: window %s around %v, but %s around %v", l, formatWindow(start, end), wall, formatWindow(s, e), other)
			}
		}
		if s, e := at(end); s != end || !e.After(end) {
			t.Fatalf("%v: window %s is followed by %s", l, formatWindow(start, end), formatWindow(s, e))
		}
		if s, e := at(start.Add(-1)); e != start || !s.Before(start) {
			t.Fatalf("%v: window %s comes after %s", l, formatWindow(start, end), formatWindow(s, e))
		}
	})
}

func drawWindow(t *rapid.T, zones []string) Limit {
	l := Limit{Burst: 1, Window: Window(rapid.IntRange(int(Fixed), int(Year)).Draw(t, "window"))}
	if l.Window == Fixed {
		l.Per = drawPeriod(t)
	} else {
		l.Zone = rapid.SampledFrom(zones).Draw(t, "zone")
	}
	if l.Window == Month {
		l.Per = time.Duration(rapid.IntRange(0, 30).Draw(t, "days before the billing day")) * day
	}
	return l
}

// drawWall draws a time from 1970 to 2150.
func drawWall(t *rapid.T) time.Time {
	const years = 180 * 31_556_952
	return time.Unix(rapid.Int64Range(0, years).Draw(t, "unix"), rapid.Int64Range(0, 999_999_999).Draw(t, "ns"))
}

// The model scans the clock step by step, at random times and around offset changes.
func TestWindowsModel(t *testing.T) {
	zones := zoneNames(t)
	rapid.Check(t, func(t *rapid.T) {
		l := drawWindow(t, zones)
		if l.Window == Fixed {
			l.Window, l.Per, l.Zone = Hour, 0, "Australia/Lord_Howe"
		}
		loc, err := time.LoadLocation(l.Zone)
		if err != nil {
			t.Fatal(err)
		}
		at, err := kindOf(&l).windows(l)
		if err != nil {
			t.Fatal(err)
		}
		wall := drawWall(t)
		if _, change := wall.In(loc).ZoneBounds(); !change.IsZero() && rapid.Bool().Draw(t, "change") {
			wall = change.Add(time.Duration(rapid.Int64Range(-2*3600, 26*3600).Draw(t, "past")) * time.Second)
		}
		if rapid.IntRange(0, 9).Draw(t, "new year") == 0 {
			wall = wall.AddDate(0, 1-int(wall.Month()), -wall.Day())
		}
		start, end := at(wall)
		wantStart, wantEnd := modelWindow(l, loc, wall)
		if got, want := formatWindow(start, end), formatWindow(wantStart, wantEnd); got != want {
			t.Fatalf("%v at %v: window %s, want %s", l, wall.UTC(), got, want)
		}
	})
}

func TestBillingDaysModel(t *testing.T) {
	testtier.Slow(t)
	loc, err := time.LoadLocation("America/Havana") // its clocks change at midnight
	if err != nil {
		t.Fatal(err)
	}
	for n := 1; n <= 31; n++ {
		l := MustParseLimit(fmt.Sprintf("quota 1 per month from day %d in %s", n, loc))
		for wall := time.Date(2023, 1, 1, 12, 0, 0, 0, time.UTC); wall.Year() < 2025; {
			start, end := windowAt(t, l, wall)
			if got, want := formatWindow(start, end), formatWindow(modelWindow(l, loc, wall)); got != want {
				t.Fatalf("%v at %v: window %s, want %s", l, wall, got, want)
			}
			wall = end
		}
	}
}

func TestBillingDayText(t *testing.T) {
	for text, want := range map[string]string{
		"QUOTA 5 per Month FROM day 015 in europe/berlin": "quota 5 per month from day 15 in Europe/Berlin",
		"quota 5 per month from day 31":                   "quota 5 per month from day 31",
		"quota 5 per month from day 1":                    "quota 5 per month",
	} {
		if l, err := ParseLimit(text); err != nil || l.String() != want || l != MustParseLimit(want) {
			t.Errorf("ParseLimit(%q) = %v, %v, want %s", text, l, err, want)
		}
	}
	for text, want := range map[string]string{
		"quota 5 per month from day 0":                    `column 28: found "0", expected a day of the month, 1 to 31`,
		"quota 5 per month from day 32":                   `found "32", expected a day`,
		"quota 5 per month from day 15th":                 `found "15th", expected a day`,
		"quota 5 per month from day 1.5":                  `found "1.5", expected a day`,
		"quota 5 per month from day 99999999999999999999": "expected a day",
		"quota 5 per month from day":                      "expected a day",
		"quota 5 per month from 15":                       `such as "from day 15"`,
		"quota 5 per month form day 15":                   `did you mean "from"`,
		"quota 5 per week from day 2":                     "only valid for monthly quotas",
		"quota 5 per month in UTC from day 2":             "from day 15 in Europe/Berlin",
	} {
		if _, err := ParseLimit(text); !errors.Is(err, ErrLimit) || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseLimit(%q): %v, want %s", text, err, want)
		}
	}
	for _, l := range []Limit{
		{Window: Month, Per: -day}, {Window: Month, Per: time.Hour}, {Window: Month, Per: 31 * day}, {Window: Year, Per: day},
	} {
		l.Burst = 1
		if l.Validate() == nil {
			t.Errorf("%#v is valid", l)
		}
	}
}

// The model detects a common mistake: taking midnight from time.Date as the start of a window.
func TestWindowsModelFindsNaiveDays(t *testing.T) {
	naive := func(loc *time.Location, wall time.Time) (start, end time.Time) {
		y, m, d := wall.In(loc).Date()
		return time.Date(y, m, d, 0, 0, 0, 0, loc).UTC(), time.Date(y, m, d+1, 0, 0, 0, 0, loc).UTC()
	}
	for _, tt := range []struct{ zone, at string }{
		{"America/Sao_Paulo", "2018-11-04T12:00:00Z"},
		{"America/St_Johns", "2006-10-29T03:00:00Z"},
		{"Pacific/Apia", "2011-12-29T12:00:00Z"},
	} {
		loc, err := time.LoadLocation(tt.zone)
		if err != nil {
			t.Fatal(err)
		}
		wall, err := time.Parse(time.RFC3339, tt.at)
		if err != nil {
			t.Fatal(err)
		}
		got, model := formatWindow(naive(loc, wall)), formatWindow(modelWindow(Limit{Window: Day}, loc, wall))
		if got == model {
			t.Errorf("in %s the model has %s, as the naive days", tt.zone, got)
		}
	}
}

// modelWindow samples a zone's clock every 30 seconds, the smallest offset change since 1970.
func modelWindow(l Limit, loc *time.Location, wall time.Time) (start, end time.Time) {
	const step = 30 * time.Second
	wall = wall.Truncate(step)
	if l.Window == Hour {
		start, end = wall, wall.Add(step)
		for !modelBeginsHour(start.In(loc)) {
			start = start.Add(-step)
		}
		for !modelBeginsHour(end.In(loc)) {
			end = end.Add(step)
		}
		return start.UTC(), end.UTC()
	}
	date := ""
	for back := time.Duration(0); back <= 27*time.Hour; back += step {
		date = max(date, wall.Add(-back).In(loc).Format(time.DateOnly))
	}
	first, _ := time.Parse(time.DateOnly, date)
	for !modelBeginsWindow(l, first) {
		first = first.Add(-day)
	}
	next := first.Add(day)
	for !modelBeginsWindow(l, next) {
		next = next.Add(day)
	}
	return modelStartOfDate(loc, first), modelStartOfDate(loc, next)
}

func modelBeginsHour(t time.Time) bool {
	const hour = "2006-01-02 15"
	return t.Format("04:05") == "00:00" || t.Format(hour) > t.Add(-time.Second).Format(hour)
}

func modelBeginsWindow(l Limit, date time.Time) bool {
	switch l.Window {
	case Week:
		return date.Weekday() == time.Monday
	case Month:
		billingDay, isLast := int(l.Per/day)+1, date.Add(day).Day() == 1
		return date.Day() == billingDay || isLast && date.Day() < billingDay
	case Year:
		return date.Format("01-02") == "01-01"
	default:
		return true
	}
}

func modelStartOfDate(loc *time.Location, date time.Time) time.Time {
	t := date.Add(-27 * time.Hour)
	for t.In(loc).Format(time.DateOnly) < date.Format(time.DateOnly) {
		t = t.Add(30 * time.Second)
	}
	return t
}

func TestWindowsBeyondDurationRange(t *testing.T) {
	for _, year := range []int{1, 1600, 1800, 2300, 9999} {
		wall := time.Date(year, 2, 3, 4, 5, 6, 7, time.UTC)
		for _, l := range []Limit{
			{Burst: 1, Window: Fixed, Per: 7 * time.Hour},
			{Burst: 1, Window: Hour, Zone: "Asia/Kolkata"},
			{Burst: 1, Window: Day, Zone: "America/Juneau"},
			{Burst: 1, Window: Year, Zone: "Asia/Manila"},
		} {
			start, end := windowAt(t, l, wall)
			if next, _ := windowAt(t, l, end); wall.Before(start) || !wall.Before(end) || next != end {
				t.Errorf("%v at %v: window %s, then from %v", l, wall, formatWindow(start, end), next)
			}
		}
	}
}

func TestWindowsUnknownZone(t *testing.T) {
	for _, zone := range []string{"Europe/Berln", "Local", "UTC"} {
		if _, err := (calendar{}).windows(Limit{Burst: 1, Window: Day, Zone: zone}); err == nil {
			t.Errorf("windows in %s: no error", zone)
		}
	}
}

func BenchmarkWindows(b *testing.B) {
	wall := time.Date(2025, 10, 26, 1, 30, 0, 0, time.UTC)
	for _, l := range []Limit{
		{Burst: 1, Window: Fixed, Per: time.Minute},
		{Burst: 1, Window: Hour, Zone: "Europe/Berlin"},
		{Burst: 1, Window: Day, Zone: "Europe/Berlin"},
		{Burst: 1, Window: Month},
	} {
		b.Run(fmt.Sprint(l.Window, l.Zone), func(b *testing.B) {
			at, err := kindOf(&l).windows(l)
			if err != nil {
				b.Fatal(err)
			}
			b.ReportAllocs()
			for b.Loop() {
				at(wall)
			}
		})
	}
}
