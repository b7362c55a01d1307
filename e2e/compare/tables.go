package main

import (
	"fmt"
)

// writeLocals adds the tables of checks within the process.
func (rs *results) writeLocals(p *page) {
	p.para("## In-process checks, in ns")
	p.para("Each check uses an existing %d-byte key, and each candidate reads the clock itself. 2× is the time per check with two goroutines "+
		"sharing the same keys. Denied is the time with an empty bucket. B/key is heap usage per key, excluding the key itself, and "+
		"allocs is allocations per check. Both are measured at the largest key count.", keyBytes)
	p.para("The libraries do different amounts of work. x/time/rate and tollbooth return only allow or deny, and juju/ratelimit returns the " +
		"tokens taken. sethvargo/go-limiter and ulule/limiter use fixed windows and return the remaining tokens and reset time. throttled " +
		"and Noria refill continuously and also return the retry delay. As configured here, only Noria bounds its key count. It also " +
		"tracks hot keys. Node.Check additionally looks up the key's holder, verifies that this node may decide, and counts its " +
		"decisions.")
	cases := rs.columns()
	head := []string{"candidate"}
	for _, c := range cases {
		head = append(head, c.title())
	}
	p.head(append(head, "allocs", "B/key")...)
	for _, c := range candidates() {
		rs.writeLocal(p, c.name, cases)
	}
	p.gap()
	rs.writeWrong(p)
}

// columns returns the measured cases, without the names of candidates.
func (rs *results) columns() []localCase {
	var cases []localCase
	seen := map[localCase]bool{}
	for _, c := range candidates() {
		for _, l := range rs.Locals {
			if at := l.localCase; at.Who == c.name && len(l.NS) > 0 {
				at.Who = ""
				if !seen[at] {
					seen[at] = true
					cases = append(cases, at)
				}
			}
		}
	}
	return cases
}

// title returns the heading of c's column.
func (c localCase) title() string {
	title := countedKeys(c.Keys)
	if c.Goroutines > 1 {
		title += fmt.Sprintf(", %d×", c.Goroutines)
	}
	if c.Limit == spent().name {
		title += ", denied"
	}
	return title
}

// writeLocal adds the row of a candidate, unless it is empty.
func (rs *results) writeLocal(p *page, who string, cases []localCase) {
	var (
		cells  = []string{who}
		allocs samples
		heap   samples
	)
	for _, c := range cases {
		c.Who = who
		l := rs.local(c)
		cells = append(cells, figure(l.NS, ""))
		if len(l.NS) > 0 && c == plainCase(who, c.Keys) {
			allocs = l.Allocs.whole()
		}
	}
	for _, w := range rs.Heaps {
		if w.Who == who {
			heap = w.Bytes
		}
	}
	if len(allocs) > 0 {
		p.row(append(cells, formatNumber(allocs.median()), figure(heap, ""))...)
	}
}

// writeWrong lists the candidates that gave wrong answers.
func (rs *results) writeWrong(p *page) {
	for _, l := range rs.Locals {
		if l.Wrong > 0 {
			p.para("%s, %s: %.2f%% of checks returned an error or a wrong result.", l.Who, l.title(), 100*float64(l.Wrong)/float64(l.Checks))
		}
	}
}
