package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// workloads returns the workloads of services in the order of the page, with their headings.
func workloads() []struct {
	load    string
	callers int
	title   string
} {
	return []struct {
		load    string
		callers int
		title   string
	}{
		{spread, manyCallers, "Random keys, 64 callers"},
		{spread, 1, "Random keys, 1 caller"},
		{hot, manyCallers, "One hot key that is never lent, 64 callers, nobody is denied"},
		{over, manyCallers, "One key far over its limit of 100 a second, 64 callers"},
	}
}

// writeServices adds the tables of whole services.
func (rs *results) writeServices(p *page) {
	p.para("## Whole services, over loopback")
	p.para("Each caller asks for the next check when it has the answer to the one before; all callers are the same code. "+
		"Random keys are out of %s. Each service runs in processes of its own on the same cores, is started for its part of each "+
		"round, asked about every key once, measured and ended. Noria lends no tokens, and callers stay within "+
		"the limit of each row, unless the heading says otherwise. "+
		"Callers are spread over the nodes of a fleet. **Node.Check** is "+
		"called in the processes of the nodes themselves, as in services that embed Noria; all others are asked "+
		"by a load generator. It has three clients, or three **gateway nodes**, which hold no keys and whose Node.Check it calls. CPU is the processor time of a check in all processes together, the load generator's and Redis' "+
		"included. Wrong are errors, answers without the holder, and denials within the limit.", grouped(strconv.Itoa(rs.Keys)))
	for _, w := range workloads() {
		rs.writeWorkload(p, w.title, w.load, w.callers)
	}
	p.para("The service in the shape of Envoy's ratelimit was written for this comparison. It speaks Envoy's protocol and uses Redis "+
		"as envoyproxy/ratelimit does by default: fixed windows by INCRBY and EXPIRE in one pipeline. It is not that program. "+
		"Gubernator %s has its default settings. %s", gubernatorVersion, gubernatorElsewhere)
}

// gubernatorElsewhere has results of a newer version of Gubernator, which this tool cannot download.
const gubernatorElsewhere = "Of v2.19, measured elsewhere, on another machine with 2 cores, and so not to be compared with the figures above: 3 nodes " +
	"answered 8,000 checks/s of 64 callers at a p50 of 7.3 ms, and 6,700/s about one hot key (GLOBAL: 10,500/s, 3.0 times the limit admitted)."

// writeWorkload adds the table of a workload, if it was measured.
func (rs *results) writeWorkload(p *page, title, load string, callers int) {
	var rows []*remote
	for _, who := range readOrder() {
		if r := rs.remote(remoteCase{who, load, callers}); len(r.PerSecond) > 0 {
			rows = append(rows, r)
		}
	}
	if len(rows) == 0 {
		return
	}
	p.para("### %s", title)
	rs.showWorkload(p, load, callers)
	head := []string{"who", "limit", "checks/s", "p50, µs", "p99, µs", "CPU, µs", "wrong"}
	if load == over {
		head = append(head, "admitted", "allowed", "admitted of allowed")
	}
	p.head(head...)
	for _, r := range rows {
		p.row(r.cellsWithLimit()...)
	}
	p.gap()
	if load == over {
		p.para("Allowed is what a bucket of 100 tokens admits that gains 100 a second, from the first check to the last; a fixed window " +
			"may admit another 100 at its edges. A service that admits more than that does not keep the limit.")
	}
}

// showWorkload adds the pictures of a workload.
func (rs *results) showWorkload(p *page, load string, callers int) {
	if callers != manyCallers {
		return
	}
	for _, file := range map[string][]string{spread: {plotRate, plotLatency, plotCPU}, hot: {plotHot}, over: {plotOver}}[load] {
		rs.show(p, file)
	}
}

// cells returns r's row.
func (r *remote) cells() []string {
	cells := []string{r.Who, figure(r.PerSecond, ""), figure(r.P50, ""), figure(r.P99, ""), figure(r.CPU, ""), r.wrong()}
	if r.Load == over {
		cells = append(cells, grouped(strconv.FormatInt(r.Admitted, 10)), grouped(fmt.Sprintf("%.0f", r.Permits)),
			fmt.Sprintf("%.1f %%", 100*float64(r.Admitted)/r.Permits))
	}
	return cells
}

// cellsWithLimit returns r's row, with its limit in the second column.
func (r *remote) cellsWithLimit() []string { return slices.Insert(r.cells(), 1, "`"+r.Limit+"`") }

// wrong returns the share of wrong answers.
func (r *remote) wrong() string {
	if r.Failed == 0 {
		return "0"
	}
	return fmt.Sprintf("%.2g %%", 100*float64(r.Failed)/float64(r.Asked))
}

// writeFailures adds the first error of each way that had errors.
func (rs *results) writeFailures(p *page) {
	if slices.ContainsFunc(rs.Remotes, func(r *remote) bool { return r.Failed > 0 }) {
		p.para("## Wrong answers")
	}
	for _, r := range rs.Remotes {
		if r.Failed > 0 {
			p.para("%s, %s with %d callers: %d of %d checks were not decided as they should be, the first: %s.", r.Who, r.Load, r.Callers,
				r.Failed, r.Asked, strings.ReplaceAll(r.Failure, "\n", " "))
		}
	}
}
