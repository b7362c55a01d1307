package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
)

// A plot is a picture with its file name.
type plot struct {
	file  string // in the folder plots
	title string
	draw  func() []byte
}

// plotsDir is the folder of the pictures. It is in the same folder as the results.
const plotsDir = "plots"

// Files of pictures that documentation pages show.
const (
	plotRate      = "checks.svg"
	plotLatency   = "latency.svg"
	plotCPU       = "cpu.svg"
	plotHot       = "hot.svg"
	plotOver      = "over.svg"
	plotKeysTime  = "keys-time.svg"
	plotKeysBytes = "keys-bytes.svg"
)

// plots returns the pictures of all measured results.
func (rs *results) plots() []plot {
	all := slices.Concat(rs.servicePlots(), rs.grownPlots())
	return slices.DeleteFunc(all, func(p plot) bool { return p.draw == nil })
}

// servicePlots returns the pictures about whole services.
func (rs *results) servicePlots() []plot {
	random := fmt.Sprintf("Random keys out of %s, no leases, 64 callers, over loopback on one machine.", grouped(strconv.Itoa(rs.Keys)))
	rate := func(r *remote) []samples { return []samples{r.PerSecond} }
	return []plot{
		rs.bars(plotRate, barChart{title: "Checks per second", note: random}, spread, rate),
		rs.bars(plotLatency, barChart{title: "Check latency", note: random, unit: " µs", series: []string{"p50", "p99"}}, spread,
			func(r *remote) []samples { return []samples{r.P50, r.P99} }),
		rs.bars(plotCPU, barChart{title: "CPU time per check, across all processes", note: random, unit: " µs"}, spread,
			func(r *remote) []samples { return []samples{r.CPU} }),
		rs.bars(plotHot, barChart{title: "Checks per second on one hot key", note: "64 callers, no leases or rejections."}, hot, rate),
		rs.bars(plotOver, barChart{
			title: "Admitted relative to the limit", unit: " %",
			note: "One key far over its limit of 100 per second, 64 callers. Above 100%, the limit is exceeded.",
		}, over, func(r *remote) []samples { return []samples{{100 * float64(r.Admitted) / r.Permits}} }),
	}
}

// grownPlots returns the pictures about growing numbers of keys.
func (rs *results) grownPlots() []plot {
	return []plot{
		rs.keyLines(plotKeysTime, lineChart{title: "Check time by key count", note: "In process, one goroutine, random existing keys.", unit: " ns"},
			func(g *grownKeys) float64 { return g.NS.median() }),
		rs.keyLines(plotKeysBytes, lineChart{title: "Memory per key by key count", note: "Heap usage, excluding the 24-byte key.", unit: " B"},
			func(g *grownKeys) float64 { return g.Bytes }),
	}
}

// bars returns a plot of c with the services' rows for a workload with many callers.
func (rs *results) bars(file string, c barChart, load string, of func(*remote) []samples) plot {
	for _, who := range readOrder() {
		r := rs.remote(remoteCase{who, load, manyCallers})
		if len(r.PerSecond) == 0 {
			continue
		}
		row := barRow{name: who, ours: isOurs(who)}
		for _, s := range of(r) {
			row.values = append(row.values, s.median())
		}
		c.rows = append(c.rows, row)
	}
	if len(c.rows) == 0 {
		return plot{}
	}
	return plot{file, c.title, c.draw}
}

// keyLines returns a plot of c with a line for each candidate over the number of keys.
func (rs *results) keyLines(file string, c lineChart, of func(*grownKeys) float64) plot {
	c.xName = "keys"
	for _, who := range grownCandidates() {
		l := lineSeries{name: who}
		for _, g := range rs.GrownKeys {
			if g.Who == who {
				l.points = append(l.points, point{float64(g.Keys), of(g)})
			}
		}
		c.lines = append(c.lines, l)
	}
	if len(rs.GrownKeys) == 0 {
		return plot{}
	}
	return plot{file, c.title, c.draw}
}

// writePlots writes the pictures to the folder plots in dir.
func (rs *results) writePlots(dir string) error {
	dir = filepath.Join(dir, plotsDir)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for _, p := range rs.plots() {
		if err := os.WriteFile(filepath.Join(dir, p.file), p.draw(), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// show adds a picture to a page, if it exists.
func (rs *results) show(p *page, file string) {
	for _, pl := range rs.plots() {
		if pl.file == file {
			p.para("![%s](%s/%s)", pl.title, plotsDir, file)
		}
	}
}
