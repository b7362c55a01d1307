package bucket

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// calendar implements quotas that reset each hour, day, week, month or year in a time zone.
type calendar struct{ window }

func (p *parser) calendar() Window {
	p.column[fieldWindow] = p.start + 1
	for w := Hour; w <= Year; w++ {
		if p.skip(w.String()) {
			return w
		}
	}
	hint := unitHint(strings.ToLower(p.word()))
	if p.symbol == symbolNumber || unitOf(p.word()) != 0 || hint == "s" || hint == "m" || hint == "ms" {
		p.fail(p.start, `found %s, expected hour, day, week, month or year; for other periods, use "window 100 per 10m"`,
			p.quoteFrom(p.start))
	}
	p.unexpected("hour, day, week, month or year", "hour", "day", "week", "month", "year")
	return None
}

const lastBillingDay = 31

// billingDay parses "from day 15" into a Limit.Per.
func (p *parser) billingDay(w Window) time.Duration {
	if w != Month {
		p.fail(p.start, `"from" is only valid for monthly quotas, such as "quota 100 per month from day 15"`)
	}
	p.next()
	if !p.skip("day") {
		p.unexpected(`"day" and a number, such as "from day 15"`, "day")
	}
	at := p.start
	n, err := strconv.Atoi(p.word())
	if p.symbol != symbolNumber {
		p.unexpected("a day of the month, 1 to 31")
	}
	p.next()
	if err != nil || n < 1 || n > lastBillingDay || p.follows(symbolLetters) || p.follows(symbolOther) {
		p.fail(at, "found %s, expected a day of the month, 1 to 31; 31 is the last day of every month", p.quoteFrom(at))
	}
	return time.Duration(n-1) * day
}

func (calendar) appendText(b []byte, l Limit) []byte {
	b = appendInt(append(b, "quota "...), l.Burst)
	b = append(append(b, " per "...), l.Window.String()...)
	if l.Window == Month && l.Per != 0 {
		b = appendInt(append(b, " from day "...), int64(l.Per/day)+1)
	}
	return b
}

const resetsInFull = "it resets in full instead of refilling at a rate"

func (calendar) validate(l Limit) (at field, problem string) {
	if l.Window > Year { // kindOf returns this kind for unknown windows
		return fieldWindow, fmt.Sprintf("unknown window %d, expected None to Sliding (%d)", l.Window, Sliding)
	}
	if l.Window == Month && (l.Per < 0 || l.Per >= lastBillingDay*day || l.Per%day != 0) {
		return fieldPer, fmt.Sprintf("month with Per %v, expected 0 to 30 times 24h: the days from the first of the month to the billing day", l.Per)
	}
	if at, problem = validateNonRate(l, "quota", resetsInFull, l.Window == Month, true); problem != "" || l.Zone == "" {
		return at, problem
	}
	if _, err := loadZone(l.Zone); err != nil {
		return fieldZone, err.Error()
	}
	return 0, ""
}

func (calendar) supply(l Limit) (tokens int64, shortest, longest time.Duration) {
	switch l.Window {
	case Hour:
		return l.Burst, time.Hour, time.Hour
	case Day:
		return l.Burst, day, day
	case Week:
		return l.Burst, 7 * day, 7 * day
	case Month:
		return l.Burst, 28 * day, 31 * day
	default:
		return l.Burst, 365 * day, 366 * day
	}
}

// windows returns the windows of l's time zone.
//
// A day, week, month or year begins when local clocks first show its date: at 1:00 if they skip
// midnight, and not again if they are set back past it. A month with a billing day begins on that
// day, or on the last day of a shorter month.
//
// An hour begins whenever clocks show or skip a full hour. So even a repeated hour has 60 minutes,
// except that half-hour shifts (Lord Howe) yield 30 or 90.
func (calendar) windows(l Limit) (windows, error) {
	loc := time.UTC
	if l.Zone != "" {
		var err error
		if loc, err = loadZone(l.Zone); err != nil {
			return nil, err
		}
	}
	if l.Window == Hour {
		return hours{loc}.at, nil
	}
	return dates{window: l.Window, billingDay: int(l.Per/day) + 1, loc: loc}.at, nil
}

// clockTime returns t's local date and time, labeled as UTC.
func clockTime(t time.Time) time.Time {
	_, ahead := t.Zone()
	return t.UTC().Add(time.Duration(ahead) * time.Second)
}

// zoneBounds returns an interval [begin, end) around t with a constant UTC offset. A zero time
// means unbounded.
func zoneBounds(t time.Time) (begin, end time.Time) {
	begin, end = t.ZoneBounds()
	if begin.After(t) {
		begin = t.Add(-time.Hour)
	}
	if !end.IsZero() && !end.After(t) { // happens on the last day of leap years: golang.org/issue/81583
		end = t.Add(time.Hour)
	}
	return begin, end
}

type hours struct{ loc *time.Location }

func (h hours) at(wall time.Time) (start, end time.Time) {
	wall = wall.Round(0).In(h.loc)
	return hourBegin(wall).UTC(), hourEnd(wall).UTC()
}

func hourBegin(t time.Time) time.Time {
	for {
		begin := t.Add(-sinceFullHour(t))
		change, _ := zoneBounds(t)
		switch {
		case change.IsZero() || !begin.Before(change):
			return begin
		case beginsHour(change):
			return change
		}
		t = change.Add(-1)
	}
}

func hourEnd(t time.Time) time.Time {
	for {
		end := t.Add(time.Hour - sinceFullHour(t))
		_, change := zoneBounds(t)
		switch {
		case change.IsZero() || end.Before(change):
			return end
		case beginsHour(change):
			return change
		}
		t = change
	}
}

// beginsHour reports whether an hour begins at t, when the clocks may have changed.
func beginsHour(t time.Time) bool {
	hour := clockTime(t).Truncate(time.Hour)
	return sinceFullHour(t) == 0 || clockTime(t.Add(-1)).Before(hour)
}

func sinceFullHour(t time.Time) time.Duration {
	s := clockTime(t)
	return s.Sub(s.Truncate(time.Hour))
}

// dates are the windows of Day, Week, Month or Year.
type dates struct {
	window     Window
	billingDay int // the day on which a Month begins, 1 to 31
	loc        *time.Location
}

func (d dates) at(wall time.Time) (start, end time.Time) {
	wall = wall.Round(0)
	date := d.first(clockTime(wall.In(d.loc)))
	start = d.startOfDate(date)
	for {
		date = d.next(date)
		end = d.startOfDate(date)
		if wall.Before(end) {
			return start, end
		}
		start = end // the clocks were set back into a date that has ended
	}
}

// first returns the first date of clock's window. Dates are UTC midnights.
func (d dates) first(clock time.Time) time.Time {
	y, m, date := clock.Date()
	switch d.window {
	case Week:
		date -= (int(clock.Weekday()) + 6) % 7
	case Month:
		if first := d.billingDate(y, m); first.Day() <= date {
			return first
		}
		return d.billingDate(y, m-1)
	case Year:
		m, date = time.January, 1
	default: // a day has only one date
	}
	return time.Date(y, m, date, 0, 0, 0, 0, time.UTC)
}

func (d dates) next(date time.Time) time.Time {
	switch d.window {
	case Week:
		return date.AddDate(0, 0, 7)
	case Month:
		return d.billingDate(date.Year(), date.Month()+1)
	case Year:
		return date.AddDate(1, 0, 0)
	default:
		return date.AddDate(0, 0, 1)
	}
}

// billingDate accepts the months 0 and 13 too.
func (d dates) billingDate(y int, m time.Month) time.Time {
	last := time.Date(y, m+1, 0, 0, 0, 0, 0, time.UTC)
	return last.AddDate(0, 0, min(d.billingDay-last.Day(), 0))
}

// startOfDate returns when local clocks first show date or a later one.
func (d dates) startOfDate(date time.Time) time.Time {
	t := date.Add(-2 * day).In(d.loc) // no zone is that far ahead of UTC
	for {
		_, ahead := t.Zone()
		midnight := date.Add(-time.Duration(ahead) * time.Second)
		if midnight.Before(t) { // the clocks went forward past midnight
			return t.UTC()
		}
		_, change := zoneBounds(t)
		if change.IsZero() || midnight.Before(change) {
			return midnight
		}
		t = change
	}
}
