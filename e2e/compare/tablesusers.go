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
	p.Write(rs.usersSummary())
	p.para("Each node is a process that represents one service instance. Requests come from random users who stay within their limits. The "+
		"one-limit workload applies `%s` per user. The three-limit workload adds `%s` per IP address and `%s` for each of 1,000 tenants. "+
		"None of these limits uses leases.",
		rules[0].limit.bucket(), rules[1].limit.bucket(), rules[2].limit.bucket())
	p.para("- **Embedded:** Each process calls its own node, started by `noria.Start` with default settings.\n" +
		"- **Redis:** Each process runs a GCRA script through go-redis, once per request for all limits. Redis has one replica and no persistence.\n" +
		"- **Gateway:** Each process sends HTTP requests through its own `noria serve` to a minimal upstream.")
	p.para("CPU time and latency are measured under an open-loop load of %s requests per second with Poisson arrivals. p50 and p99 start at "+
		"a request's scheduled time, so they include process wakeups. CPU time covers clients and servers, including background work and "+
		"replication, minus the load generator's baseline. For the gateway, the baseline is a route without limits in the same cluster, "+
		"which includes its background work. Throughput is measured with %d closed-loop clients that each send the same number of "+
		"requests. All processes share one machine's cores, so more nodes add no capacity.", count(userRate), userCallers)
	p.para("Every rejection is a false rejection in this workload. Degraded requests were decided without the key's holder. Both columns " +
		"show two totals across all rounds: at the fixed rate, then at peak throughput.")
	for _, n := range rs.usersSizes() {
		rs.writeUsersOf(p, n)
	}
}

// writeUsersOf adds the table of n instances.
func (rs *results) writeUsersOf(p *page, n int) {
	p.para("### %s", fleetOf(n))
	p.head("candidate", "CPU, µs", "p50, µs", "p99, µs", "throughput, requests/s", "rejected", "degraded")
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

// headline returns the README's table, with one row per cluster size. The smallest cluster has one limit and the others have
// three, so the rows range from Noria's cheapest workload to its most expensive.
func (rs *results) headline() []byte {
	var p page
	p.head("Noria / Redis", "Peak requests/s", "CPU per request, µs", "p99 latency, ms")
	for i, n := range rs.usersSizes() {
		load := threeLimits
		if i == 0 {
			load = oneLimit
		}
		noria, redis := rs.usersRow(embedded, n, load), rs.usersRow(scripted, n, load)
		p.row(fleetOf(n)+", "+load, pair(noria.highest.PerSecond, redis.highest.PerSecond, 1), pair(noria.cpu, redis.cpu, 1),
			pair(noria.fixed.P99, redis.fixed.P99, 1e-3))
	}
	p.gap()
	return p.Bytes()
}

// usersSummary returns the summary of the section, with every cluster size and workload.
func (rs *results) usersSummary() []byte {
	var (
		p      page
		behind []string
		wrong  remote
	)
	p.head("Noria / Redis", "CPU time, µs", "p50, ms", "p99, ms", "throughput, requests/s", "gateway CPU overhead, µs")
	for _, n := range rs.usersSizes() {
		for _, load := range []string{oneLimit, threeLimits} {
			noria, redis, gateway := rs.usersRow(embedded, n, load), rs.usersRow(scripted, n, load), rs.usersRow(proxied, n, load)
			p.row(fleetOf(n)+", "+load, pair(noria.cpu, redis.cpu, 1), pair(noria.fixed.P50, redis.fixed.P50, 1e-3),
				pair(noria.fixed.P99, redis.fixed.P99, 1e-3), pair(noria.highest.PerSecond, redis.highest.PerSecond, 1), rounded(gateway.cpu, 1))
			if ratio := noria.cpu.median() / redis.cpu.median(); ratio >= 1.05 {
				behind = append(behind, fmt.Sprintf("%.1f× at %s with %s", ratio, fleetOf(n), load))
			}
			for _, r := range []*remote{noria.fixed, noria.highest, gateway.fixed, gateway.highest} {
				wrong.Asked, wrong.Refused, wrong.Degraded = wrong.Asked+r.Asked, wrong.Refused+r.Refused, wrong.Degraded+r.Degraded
			}
		}
	}
	p.gap()
	if len(behind) > 0 {
		p.para("Noria uses more CPU time than Redis: %s.", strings.Join(behind, ", "))
	}
	p.para("Of %s requests, Noria falsely rejected %s and decided %s without the key's holder (the node that owns it).", count(wrong.Asked), count(wrong.Refused), count(wrong.Degraded))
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
