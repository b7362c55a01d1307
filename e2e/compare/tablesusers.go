package main

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
)

// usersRow has the results of one setup under one workload.
type usersRow struct {
	fixed, highest *remote
	cpu            samples // of a request at the fixed rate, less that of the same request without a limit
}

// usersRow returns the results of a setup with n instances. They are empty if it was not measured.
func (rs *results) usersRow(setup string, n int, load string) usersRow {
	at := func(setup, load string) *remote { return rs.remote(remoteCase{usersWay(setup, n), load, userCallers}) }
	row, base := usersRow{fixed: at(setup, load+atFixedRate), highest: at(setup, load)}, unlimited
	if setup == proxied {
		base = proxied
	}
	if load != noLimit {
		row.cpu = row.fixed.CPU.minus(at(base, noLimit+atFixedRate).CPU)
	}
	return row
}

// usersSizes returns the numbers of instances with results, in ascending order.
func (rs *results) usersSizes() (sizes []int) {
	for _, r := range rs.Remotes {
		var n int
		if _, err := fmt.Sscanf(r.Who, "Users, %d", &n); err == nil {
			sizes = append(sizes, n)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(sizes)))
}

// writeUsers adds the section about users under ordinary limits, if it was measured.
func (rs *results) writeUsers(p *page) {
	if len(rs.usersSizes()) == 0 {
		return
	}
	rules := userRules()
	p.para("## %s users under ordinary limits", count(userCount))
	p.Write(rs.headline())
	p.para("Each node is a process that stands for an instance of a service. Its requests come from users who are picked at random and stay "+
		"within their limits. One limit is `%s` for the user. Three add `%s` for the address and `%s` for one of 1,000 tenants. None of these is lent.",
		rules[0].limit.bucket(), rules[1].limit.bucket(), rules[2].limit.bucket())
	p.para("- **Embedded**, each process calls a node of its own, which `noria.Start` has started with the default settings.\n" +
		"- With **Redis**, each process calls a GCRA script by go-redis, once for all limits of a request. Redis has one replica and saves nothing.\n" +
		"- With the **gateway**, each process sends an HTTP request through a `noria serve` of its own to a small upstream.")
	p.para("At the fixed rate, %s requests a second arrive at random times (Poisson), whether or not earlier ones are answered. p50 and p99 count "+
		"from the time at which a request was due, so they include the time to wake a process. CPU is the processor time of callers and servers "+
		"together, upkeep and replicas included, less that of the load generator alone. For the gateway it is less that of a route without limits "+
		"in the same fleet, which includes the fleet's upkeep. At the highest rate, %d callers ask without a pause, and each makes the same number of requests. "+
		"All processes share the cores of one machine, so more nodes add no capacity here.", count(userRate), userCallers)
	p.para("Refused are requests that were not admitted, which is always wrong here. Degraded are those that were answered without a holder. " +
		"Both are totals of all rounds: at the fixed rate, and at the highest.")
	for _, n := range rs.usersSizes() {
		rs.writeUsersOf(p, n)
	}
}

// writeUsersOf adds the table of n instances.
func (rs *results) writeUsersOf(p *page, n int) {
	p.para("### %s", fleetOf(n))
	p.head("who", "CPU, µs", "p50, µs", "p99, µs", "highest rate, 1/s", "refused", "degraded")
	names := map[string]string{unlimited: "the load generator alone", embedded: "Noria, embedded", scripted: "Redis with a replica", proxied: "Noria's gateway"}
	for _, of := range [][2]string{
		{unlimited, noLimit},
		{embedded, oneLimit},
		{scripted, oneLimit},
		{embedded, threeLimits},
		{scripted, threeLimits},
		{proxied, noLimit},
		{proxied, oneLimit},
		{proxied, threeLimits},
	} {
		r := rs.usersRow(of[0], n, of[1])
		cpu := figure(r.cpu, "")
		if of[1] == noLimit {
			cpu = "(" + figure(r.fixed.CPU, "") + ")"
		}
		p.row(names[of[0]]+", "+of[1], cpu, figure(r.fixed.P50, ""), figure(r.fixed.P99, ""), figure(r.highest.PerSecond, ""),
			count(r.fixed.Refused)+"; "+count(r.highest.Refused), count(r.fixed.Degraded)+"; "+count(r.highest.Degraded))
	}
	p.gap()
}

// headline returns the summary of the section, which the README shows too.
func (rs *results) headline() []byte {
	var (
		p      page
		behind []string
		wrong  remote
	)
	p.head("Noria / Redis", "processor time, µs", "p50, ms", "p99, ms", "highest rate, 1/s", "the gateway adds, µs")
	for _, n := range rs.usersSizes() {
		for _, load := range []string{oneLimit, threeLimits} {
			noria, redis, gateway := rs.usersRow(embedded, n, load), rs.usersRow(scripted, n, load), rs.usersRow(proxied, n, load)
			p.row(fleetOf(n)+", "+load, pair(noria.cpu, redis.cpu, 1), pair(noria.fixed.P50, redis.fixed.P50, 1e-3),
				pair(noria.fixed.P99, redis.fixed.P99, 1e-3), pair(noria.highest.PerSecond, redis.highest.PerSecond, 1), rounded(gateway.cpu, 1))
			if ratio := noria.cpu.median() / redis.cpu.median(); ratio >= 1.05 {
				behind = append(behind, fmt.Sprintf("%.1f times as much at %s with %s", ratio, fleetOf(n), load))
			}
			for _, r := range []*remote{noria.fixed, noria.highest, gateway.fixed, gateway.highest} {
				wrong.Asked, wrong.Refused, wrong.Degraded = wrong.Asked+r.Asked, wrong.Refused+r.Refused, wrong.Degraded+r.Degraded
			}
		}
	}
	for _, n := range rs.usersSizes() {
		if lent := rs.usersRow(embedded, n, hotLent).highest.PerSecond; len(lent) > 0 {
			p.row(fleetOf(n)+", one leased hot key", "", "", "", pair(lent, nil, 1), "")
		}
	}
	p.gap()
	if len(behind) > 0 {
		p.para("Noria needs more processor time than Redis: %s.", strings.Join(behind, ", "))
	}
	p.para("Of %s requests, Noria wrongly refused %s and answered %s without their holder.", count(wrong.Asked), count(wrong.Refused), count(wrong.Degraded))
	return p.Bytes()
}

// pair formats the figures of Noria and Redis for one cell.
func pair(noria, redis samples, scale float64) string {
	return rounded(noria, scale) + " / " + rounded(redis, scale)
}

// rounded formats the median of s, times scale, with two significant digits. It returns "–" if s is empty.
func rounded(s samples, scale float64) string {
	if len(s) == 0 {
		return "–"
	}
	v, _ := strconv.ParseFloat(fmt.Sprintf("%.2g", s.median()*scale), 64) // it parses its own format
	whole, fraction, has := strings.Cut(strconv.FormatFloat(v, 'f', -1, 64), ".")
	if has {
		return whole + "." + fraction
	}
	return grouped(whole)
}

// count formats a whole number.
func count(n int64) string { return grouped(strconv.FormatInt(n, 10)) }

// The lines between which the README has the headline.
const (
	headlineBegin = "<!-- `make compare` writes the lines from here -->\n\n"
	headlineEnd   = "<!-- to here -->\n"
)

// withHeadline returns the text of the page at path, with the headline of rs in place of the one that it has.
func (rs *results) withHeadline(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	before, rest, _ := bytes.Cut(text, []byte(headlineBegin))
	_, after, found := bytes.Cut(rest, []byte(headlineEnd))
	if !found {
		return nil, fmt.Errorf("%s lacks the lines %q and %q", path, headlineBegin, headlineEnd)
	}
	return slices.Concat(before, []byte(headlineBegin), rs.headline(), []byte(headlineEnd), after), nil
}

// writeHeadline replaces the headline in the page at path. It does nothing if path is empty or rs has no headline.
func (rs *results) writeHeadline(path string) error {
	if path == "" || len(rs.usersSizes()) == 0 {
		return nil
	}
	text, err := rs.withHeadline(path)
	if err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o644)
}
