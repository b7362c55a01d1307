package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// usersCommand measures what each pod of a service pays for rate limits, and how long a check takes.
const usersCommand = "users"

const (
	userCount   = 100_000
	userCallers = 240 // maximum requests in flight, of all pods together
)

// Setups, by the limiter that the pods call.
const (
	unlimited = "no limiter"
	embedded  = "Noria"
	scripted  = "Redis"
	sidecar   = "Gubernator"
)

// A usersRun has the settings of the command.
type usersRun struct {
	*comparison
	rate               float64
	rounds, peakRounds int
	slice              time.Duration

	cert, gubernator string // paths
}

// A usersRow has the results of one number of pods and of limits.
type usersRow struct {
	pods, limits int
	rate         float64

	fixed   results // requests consist of a check
	working results // they also do 1 ms of work
	peak    results
}

func measureUsers(ctx context.Context, args []string, stdout io.Writer) (err error) {
	r := usersRun{comparison: newComparison(usersCommand), rounds: 10, peakRounds: 3, slice: 500 * time.Millisecond}
	r.flags.Float64Var(&r.rate, "rate", 1000, "`REQUESTS` per second of all pods together")
	if err := r.open(args); err != nil {
		return err
	}
	defer r.close()
	if r.rate < 1 {
		return fmt.Errorf("-rate is %g, want 1 or more", r.rate)
	}
	sizes := []int{3, 10}
	if r.isQuick {
		sizes, r.rounds, r.peakRounds, r.slice = []int{3}, 1, 1, 100*time.Millisecond
	}
	if err := r.prepare(ctx); err != nil {
		return err
	}
	var rows []usersRow
	for _, n := range sizes {
		more, err := r.measureSize(ctx, n)
		if err != nil {
			return fmt.Errorf("%d pods: %w", n, err)
		}
		rows = append(rows, more...)
	}
	tables := usersTables(rows, fmt.Sprintf("%s requests per second on %s. Redis %s, Gubernator %s.",
		formatCount(int64(r.rate)), r.conditions(), versionOf(ctx, "redis-server", "--version"), gubernatorVersion))
	return r.publish(stdout, tables, map[string][]byte{comparisonPage: tables, "README.md": usersHeadline(rows)})
}

func (r *usersRun) prepare(ctx context.Context) error {
	if err := requirePrograms("redis-server"); err != nil {
		return err
	}
	cert, err := newCertificate()
	if err != nil {
		return err
	}
	if r.cert, err = r.writeFile("cert.pem", cert); err != nil {
		return err
	}
	r.gubernator, err = buildGubernator(ctx, r.dir)
	return err
}

// measureSize returns a row for each number of limits with n pods.
func (r *usersRun) measureSize(ctx context.Context, n int) (rows []usersRow, err error) {
	defer r.stopProcesses()
	work := workPerMillisecond()
	all := []*candidate{{name: unlimited}, {name: embedded}, {name: scripted}, {name: sidecar}}
	for _, c := range all {
		if err := r.startService(ctx, c, n); err != nil {
			return nil, fmt.Errorf("start %s: %w", c.name, err)
		}
	}
	for _, limits := range []int{1, 3} {
		row := usersRow{pods: n, limits: limits, rate: r.rate}
		if row.fixed, err = r.alternate(ctx, all, job{Limits: limits, Rate: r.rate}, r.rounds); err != nil {
			return nil, err
		}
		// Gubernator and the work together would saturate two cores.
		if row.working, err = r.alternate(ctx, all[:3], job{Limits: limits, Rate: r.rate, Work: work}, r.rounds); err != nil {
			return nil, err
		}
		rows = append(rows, row)
	}
	for i := range rows { // last, because it leaves a backlog of replication and expiry
		if rows[i].peak, err = r.alternate(ctx, all[1:], job{Limits: rows[i].limits}, r.peakRounds); err != nil {
			return nil, err
		}
	}
	return rows, nil
}

// alternate measures j. Without work and at a fixed rate, an uncounted round first opens the connections.
func (r *usersRun) alternate(ctx context.Context, all []*candidate, j job, rounds int) (results, error) {
	j.Callers, j.TotalCallers, j.For = userCallers, userCallers, r.slice
	slice := func(c *candidate, round int) (*result, error) {
		j.Round = round
		return c.pods.load(ctx, j, c.servers)
	}
	if j.Rate > 0 && j.Work == 0 {
		if _, err := alternate(all, 1, slice); err != nil {
			return nil, err
		}
	}
	return alternate(all, rounds, slice)
}

// startService starts c's servers and n pods.
func (r *usersRun) startService(ctx context.Context, c *candidate, n int) (err error) {
	var addrs []string
	switch c.name {
	case scripted:
		var addr string
		addr, c.servers, err = r.startRedis(ctx, r.cert)
		addrs = slices.Repeat([]string{addr}, n)
	case sidecar:
		addrs, c.servers, err = r.startGubernators(ctx, r.gubernator, r.cert, n)
	}
	if err != nil {
		return err
	}
	c.pods, err = r.startPods(ctx, n, c.name, r.cert, addrs)
	return err
}

func (r usersRow) title() string {
	return fmt.Sprintf("%d pods, %s", r.pods, map[int]string{1: "one limit", 3: "three limits"}[r.limits])
}

// millicores returns the CPU of a setup's pods and servers, divided by the number of pods.
func (r usersRow) millicores(of *result) float64 { return of.cpuMillis() * r.rate / float64(r.pods) }

// ownCost returns the millicores that a limiter adds to those of the load generator.
func (r usersRow) ownCost(setup string) string {
	return rounded(r.millicores(r.fixed[setup])-r.millicores(r.fixed[unlimited]), 2)
}

func (r usersRow) ownP50(setup string) string    { return rounded(r.fixed[setup].p50Millis(), 2) }
func (r usersRow) wholeCost(setup string) string { return rounded(r.millicores(r.working[setup]), 3) }

func (r usersRow) wholeP50(setup string) string { return rounded(r.working[setup].p50Millis(), 2) }

func (r usersRow) throughput(setup string) string { return rounded(r.peak[setup].perSecond()/1000, 2) }

// sideBySide formats one figure of several setups.
func sideBySide(figure func(setup string) string, setups ...string) string {
	var cells []string
	for _, setup := range setups {
		cells = append(cells, figure(setup))
	}
	return strings.Join(cells, " / ")
}

func usersTables(rows []usersRow, conditions string) []byte {
	var p page
	setups := []string{embedded, scripted, sidecar}
	p.para("The limiter's own cost:")
	p.head(strings.Join(setups, " / "), "millicores per pod", "p50, ms", "peak, thousand requests/s")
	for _, r := range rows {
		p.row(r.title(), sideBySide(r.ownCost, setups...), sideBySide(r.ownP50, setups...), sideBySide(r.throughput, setups...))
	}
	p.endTable()
	p.para("The whole cost of a service that does 1 ms of CPU work per request:")
	whole := []string{embedded, scripted, unlimited}
	p.head(strings.Join(whole, " / "), "millicores per pod", "p50 with the work, ms")
	for _, r := range rows {
		p.row(r.title(), sideBySide(r.wholeCost, whole...), sideBySide(r.wholeP50, whole...))
	}
	p.endTable()
	p.para("%s\nFailed, degraded or falsely rejected: %s requests.", conditions, sideBySide(func(setup string) string {
		var all []*result
		for _, r := range rows {
			all = append(all, r.fixed[setup], r.working[setup], r.peak[setup])
		}
		return countFailures(all)
	}, setups...))
	return p.Bytes()
}

// usersHeadline returns the README's table. It omits the peak, which varies too much between runs.
func usersHeadline(rows []usersRow) []byte {
	var p page
	p.head("Noria / Redis", "Limiter's millicores per pod", "Median check latency, ms", "Millicores per pod with 1 ms of work per request")
	for _, r := range rows {
		p.row(r.title(), sideBySide(r.ownCost, embedded, scripted), sideBySide(r.ownP50, embedded, scripted),
			sideBySide(r.wholeCost, embedded, scripted))
	}
	p.endTable()
	return p.Bytes()
}
