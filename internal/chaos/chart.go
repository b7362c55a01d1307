package chaos

import (
	"fmt"
	"html/template"
	"math"
	"strings"
	"time"
)

// A chart is an SVG time series.
type chart struct {
	out  strings.Builder
	took time.Duration
	top  float64 // value at the upper edge
	low  float64 // value at the lower edge
	log  bool
}

// Dimensions in viewBox units.
const (
	chartWidth, chartHeight = 960.0, 230.0
	marginLeft, marginRight = 46.0, 18.0
	marginTop, marginBottom = 26.0, 24.0
	plotWidth, plotTop      = chartWidth - marginLeft - marginRight, marginTop
	plotBottom              = chartHeight - marginBottom
)

// newChart draws the axes, from low to top, and h's faults.
func (h *History) newChart(low, top float64, logarithmic bool) *chart {
	c := &chart{took: max(h.Took, time.Second), low: low, top: top, log: logarithmic}
	c.printf(`<svg viewBox="0 0 %g %g" role="img">`, chartWidth, chartHeight)
	c.valueAxis()
	c.timeAxis()
	c.markFaults(h.Faults)
	return c
}

func (c *chart) printf(format string, args ...any) { fmt.Fprintf(&c.out, format, args...) }

// html completes the SVG, which contains only numbers, constants and escaped names.
func (c *chart) html() template.HTML { return template.HTML(c.out.String() + "</svg>") } //nolint:gosec // see the comment

func (c *chart) x(t time.Duration) float64 {
	return marginLeft + plotWidth*min(1, max(0, t.Seconds()/c.took.Seconds()))
}

func (c *chart) y(value float64) float64 {
	low, top := c.low, c.top
	if c.log {
		value, low, top = math.Log10(max(value, c.low)), math.Log10(c.low), math.Log10(c.top)
	}
	return plotBottom - (plotBottom-plotTop)*min(1, max(0, (value-low)/(top-low)))
}

func (c *chart) valueAxis() {
	draw := func(v float64) {
		c.printf(`<line class="grid" x1="%g" x2="%g" y1="%.1f" y2="%.1f"/><text x="%g" y="%.1f" text-anchor="end">%g</text>`,
			marginLeft, chartWidth-marginRight, c.y(v), c.y(v), marginLeft-6, c.y(v)+4, v)
	}
	if c.log {
		for v := c.low; v <= c.top*1.001; v *= 10 {
			draw(math.Round(v*1000) / 1000)
		}
		return
	}
	step := roundStep(c.top / 4)
	for v := 0.0; v <= c.top*1.001; v += step {
		draw(v)
	}
}

func (c *chart) timeAxis() {
	step := max(1, roundStep(c.took.Seconds()/10))
	for s := 0.0; s <= c.took.Seconds(); s += step {
		c.printf(`<text x="%.1f" y="%g" text-anchor="middle">%g s</text>`, c.x(time.Duration(s*1e9)), chartHeight-6, s)
	}
}

// markFaults places overlapping labels on two lines, then falls back to tooltips.
func (c *chart) markFaults(all []Fault) {
	var ends [2]float64
	for _, f := range all {
		// The band lasts until the fault has taken effect and ended, and the cluster has converged.
		from, to := c.x(f.Began), c.x(max(f.Over, f.Calm, f.Down))
		label := template.HTMLEscapeString(strings.TrimSpace(f.Kind + " " + f.Node))
		c.printf(`<g><title>%s, %s to %s</title><rect class="mark" x="%.1f" y="%g" width="%.1f" height="%g"/><line class="edge" x1="%.1f" x2="%.1f" y1="%g" y2="%g"/></g>`,
			label, formatDuration(f.Began), formatDuration(max(f.Over, f.Calm, f.Down)), from, plotTop,
			max(1, to-from), plotBottom-plotTop, from, from, plotTop, plotBottom)
		for line, end := range ends {
			if end < from {
				at := min(from, chartWidth-marginRight-6*float64(len(label)))
				c.printf(`<text class="name" x="%.1f" y="%g">%s</text>`, at, 11+12*float64(line), label)
				ends[line] = at + 6*float64(len(label)) + 8
				break
			}
		}
	}
}

type point struct {
	at    time.Duration
	value float64
}

func (c *chart) line(class string, points []point, stepped bool) {
	if len(points) == 0 {
		return
	}
	c.printf(`<polyline class="line %s" points="`, class)
	for i, p := range points {
		if stepped && i > 0 {
			c.printf("%.1f,%.1f ", c.x(p.at), c.y(points[i-1].value))
		}
		c.printf("%.1f,%.1f ", c.x(p.at), c.y(p.value))
	}
	c.printf(`"/>`)
}

func (c *chart) bar(class string, from, to time.Duration, low, top float64) {
	if top > low {
		c.printf(`<rect class="%s" x="%.1f" y="%.1f" width="%.1f" height="%.1f"/>`,
			class, c.x(from), c.y(top), max(0.5, c.x(to)-c.x(from)-0.6), c.y(low)-c.y(top))
	}
}

// roundStep returns its argument rounded up to 1, 2 or 5 times a power of ten.
func roundStep(least float64) float64 {
	if least <= 0 {
		return 1
	}
	power := math.Pow(10, math.Floor(math.Log10(least)))
	for _, m := range []float64{1, 2, 5} {
		if m*power >= least*0.999 {
			return m * power
		}
	}
	return 10 * power
}
