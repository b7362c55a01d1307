package bucket

import (
	"strconv"
	"time"
	"unsafe"
)

// day is the unit d in the text of a limit. A calendar day may be an hour longer or shorter.
const day = 24 * time.Hour

// String returns l's canonical text, which ParseLimit converts back. It uses the largest unit that
// divides the period, and omits a default burst. For an invalid limit, it shows the fields that are
// set.
func (l Limit) String() string {
	b := kindOf(&l).appendText(make([]byte, 0, 48), l)
	if l.Queue != 0 {
		b = appendInt(append(b, " queue "...), l.Queue)
	}
	if l.Zone != "" {
		b = append(append(b, " in "...), l.Zone...)
	}
	b = l.Ban.appendText(b)
	return unsafe.String(unsafe.SliceData(b), len(b)) // saves a copy, as in strings.Builder
}

// appendPeriod omits a count of 1 unless one is set.
func appendPeriod(b []byte, d time.Duration, one bool) []byte {
	n, unit := inUnits(d)
	if n != 1 || one {
		b = appendInt(b, n)
	}
	return append(b, unit...)
}

// inUnits expresses d in the largest unit that divides it.
func inUnits(d time.Duration) (n int64, unit string) {
	for _, u := range [...]struct {
		length time.Duration
		name   string
	}{
		{day, "d"},
		{time.Hour, "h"},
		{time.Minute, "m"},
		{time.Second, "s"},
		{time.Millisecond, "ms"},
		{time.Microsecond, "us"},
	} {
		if d != 0 && d%u.length == 0 {
			return int64(d / u.length), u.name
		}
	}
	return int64(d), "ns"
}

func appendInt(b []byte, n int64) []byte { return strconv.AppendInt(b, n, 10) }
