package certs

import (
	"testing"
	"time"
)

// A file is logged daily from 30 days before expiry, and immediately when its urgency rises.
func TestDue(t *testing.T) {
	const day = 24 * time.Hour
	r, now := reminder{}, time.Unix(1e9, 0)
	good := func(life time.Duration) Lifetime {
		return Lifetime{File: "a.crt", Begins: now.Add(life - 365*day), Ends: now.Add(life)}
	}
	a := good(65 * day)
	for _, c := range []struct {
		when string
		set  time.Duration // validity of a new certificate, 0 for no new one
		wait time.Duration
		want int // log lines
	}{
		{"until 30 days before", 0, 35 * day, 0},
		{"29 days before", 0, day, 1},
		{"until a day before", 0, 28 * day, 28},
		{"until it expires", 0, day + time.Minute, 2},
		{"after it has expired", 0, 3 * day, 3},
		{"renewed", 365 * day, 30 * day, 0},
		{"replaced by one that expires earlier", 2 * day, time.Minute, 1},
		{"and by one that has expired", -day, time.Minute, 1},
		{"and by one that expires soon", time.Hour, time.Hour, 0},
		{"which expires then", 0, time.Hour, 1},
	} {
		if c.set != 0 {
			a = good(c.set)
		}
		lines := 0
		for end := now.Add(c.wait); now.Before(end); now = now.Add(time.Minute) {
			lines += len(r.due(now, []Lifetime{a, a}))
		}
		if lines != c.want {
			t.Errorf("%s: %d lines in %v, want %d", c.when, lines, c.wait, c.want)
		}
	}
}
