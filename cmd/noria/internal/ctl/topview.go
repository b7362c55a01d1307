package ctl

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/charmbracelet/x/ansi"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/console"
)

// narrow is the screen width below which less important columns are hidden.
const narrow = 98

// render returns the text of the screen, cut to its width and height.
func (s *screen) render() string {
	lines := []string{s.title()}
	switch {
	case s.down != nil:
		lines = append(lines, s.color.Red(cli.Printable(s.down.err.Error())), s.retry())
		if s.state == nil {
			break
		}
		lines = append(lines, s.color.Yellow("The data below is stale."))
		fallthrough
	case s.state != nil:
		lines = append(lines, s.body(s.height-len(lines))...)
	default:
		lines = append(lines, "Connecting to "+s.admin+" ...")
	}
	for i := range lines {
		lines[i] = ansi.Truncate(lines[i], s.width, "…")
	}
	return strings.Join(lines[:min(len(lines), max(s.height, 1))], "\n")
}

func (s *screen) retry() string {
	clock := time.Now
	if s.now != nil {
		clock = s.now
	}
	if left := s.down.next.Sub(clock()).Round(time.Second); left > 0 {
		return fmt.Sprintf("Retrying in %v.", left)
	}
	return "Retrying."
}

func (s *screen) title() string {
	name, right := "noria top  "+s.admin, "q to quit"
	if s.state != nil {
		name = fmt.Sprintf("noria top  %s, as seen by %s", s.state.Label, s.state.Node)
		right = summary(s.state) + "   " + right
	}
	if s.down != nil {
		right = "no connection   q to quit"
	}
	return s.bar(name, right)
}

// bar aligns left and right at the ends of a line.
func (s *screen) bar(left, right string) string {
	left = ansi.Truncate(left, max(s.width-ansi.StringWidth(right)-1, 10), "…")
	space := max(s.width-ansi.StringWidth(left)-ansi.StringWidth(right), 1)
	return s.color.Bold(left) + strings.Repeat(" ", space) + right
}

// summary describes the cluster's health in a few words.
func summary(st *console.State) string {
	unhealthy, gone, down, joining, here := 0, 0, 0, 0, 0
	for i := range st.Members {
		switch h := st.Members[i].Health; {
		case h == console.Joining:
			joining++
		case h.Gone():
			gone++
			if h == console.Dead {
				down++
			}
			continue
		case h == console.Silent || h == console.Cut || h == console.SteppedDown || h == console.ReloadRejected:
			unhealthy++
		}
		here++
	}
	switch {
	case st.Outage != nil:
		return "no quorum"
	case !st.Ready:
		return "not joined yet"
	case unhealthy > 0:
		return fmt.Sprintf("%d of %d members unhealthy", unhealthy+down, here+down)
	case st.Unheld > 0:
		return cli.Count(st.Unheld) + " partitions without a holder"
	case st.Unknown > 0:
		return "spend unknown in " + cli.Plural(st.Unknown, "partition")
	case st.JournalFails > 0:
		return fmt.Sprintf("%d of %d members cannot write the journal", st.JournalFails, here)
	case st.Policies > 1:
		return fmt.Sprintf("%d members, %d different policies", here, st.Policies)
	case st.Moving > 0:
		return cli.Count(st.Moving) + " partitions moving"
	case joining > 0:
		return fmt.Sprintf("%d of %d members not ready yet", joining, here)
	case gone > 0:
		return fmt.Sprintf("%d members, %d left or down", here, gone)
	case here == 1:
		return "1 member, healthy"
	}
	return fmt.Sprintf("%d members, all healthy", here)
}

// body returns at most room lines.
func (s *screen) body(room int) []string {
	st := s.state
	if !st.Ready {
		return []string{"The node has not joined yet."}
	}
	lines := []string{s.rates(), s.partitions(), ""}
	members := s.members()
	// Members get at least half of the other lines. Hot keys and events share the rest.
	most := max(room-len(lines)-9, (room-len(lines))/2)
	if len(members) > most && most > 1 {
		hidden := len(members) - most + 1
		members = append(members[:most-1], fmt.Sprintf("and %d more", hidden))
	}
	lines = append(append(lines, members...), "")
	rest := room - len(lines)
	hot, events := s.hotKeys(), s.events()
	half := max(rest/2, 2)
	keep := min(len(hot), max(half, rest-len(events)-1))
	lines = append(lines, hot[:keep]...)
	if rest = room - len(lines) - 1; rest > 1 {
		lines = append(append(lines, ""), events[:min(len(events), rest)]...)
	}
	return lines[:min(len(lines), max(room, 0))]
}

func (s *screen) rates() string {
	r := s.state.Rates
	degraded := perSecond(r.Degraded) + " degraded"
	if r.Degraded >= 0.05 {
		degraded = s.color.Style("35", degraded)
	}
	text := fmt.Sprintf("decisions/s  %s   %s   %s   %s  ", s.color.Bold(perSecond(r.Sum())),
		s.color.Green(perSecond(r.Allowed)+" allowed"), s.color.Yellow(perSecond(r.Denied)+" denied"), degraded)
	return text + sparkline(s.rateSamples, max(0, s.width-ansi.StringWidth(text)))
}

func (s *screen) partitions() string {
	st := s.state
	keys := 0
	for i := range st.Members {
		keys += st.Members[i].Keys
	}
	text := fmt.Sprintf("partitions   %s of %s assigned", cli.Count(st.Partitions-st.Unheld), cli.Count(st.Partitions))
	if st.Moving > 0 {
		text += ", " + s.color.Yellow(cli.Count(st.Moving)+" moving")
	}
	text += "   buckets " + cli.Count(keys)
	if st.Policies > 1 {
		text += "   " + s.color.Yellow(fmt.Sprintf("%d different policies", st.Policies))
	}
	return text
}

func (s *screen) members() []string {
	st := s.state
	wide := s.width >= narrow
	long := len("MEMBER")
	for i := range st.Members {
		long = max(long, ansi.StringWidth(string(st.Members[i].ID)))
	}
	long = min(long, max(s.width-64, 10))
	bars := 10
	if wide {
		bars = 14
	}
	head := fmt.Sprintf("%s %-13s %10s  %-*s %9s  %-*s %8s",
		pad("MEMBER", long), "HEALTH", "PARTITIONS", bars, "", "CHECKS/S", bars/2, "", "KEYS")
	if wide {
		head += fmt.Sprintf(" %11s  %-8s %-8s %s", "FORWARDED/S", "POLICY", "UP", "VERSION")
	}
	lines := []string{s.color.Bold(head)}
	most, part := 1.0, 1
	for i := range st.Members {
		most, part = max(most, st.Members[i].Rates.Sum()), max(part, st.Members[i].Held)
	}
	for i := range st.Members {
		m := &st.Members[i]
		line := fmt.Sprintf("%s %s %10s  %s %9s  %s %8s", pad(string(m.ID), long), s.health(m), unlessGone(m, cli.Count(m.Held)),
			meter(float64(m.Held)/float64(part), bars), unlessGone(m, perSecond(m.Rates.Sum())),
			meter(m.Rates.Sum()/most, bars/2), unlessGone(m, cli.Count(m.Keys)))
		if wide {
			line += fmt.Sprintf(" %11s  %-8s %-8s %s", unlessGone(m, perSecond(m.Peers)),
				ansi.Truncate(cmp.Or(m.Policy, "none"), 8, ""), unlessGone(m, formatUptime(m.Uptime)), m.Version)
		}
		lines = append(lines, line)
	}
	return lines
}

func formatUptime(d time.Duration) string {
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%dd", int(d.Hours())/24)
	case d >= time.Hour:
		return fmt.Sprintf("%dh%02dm", int(d.Hours()), int(d.Minutes())%60)
	case d >= time.Minute:
		return fmt.Sprintf("%dm", int(d.Minutes()))
	}
	return fmt.Sprintf("%ds", int(d.Seconds()))
}

func unlessGone(m *console.Member, text string) string {
	if m.Health.Gone() {
		return "-"
	}
	return text
}

func healthText(h console.Health) string {
	switch h {
	case console.Moving:
		return "rebalancing"
	case console.Draining:
		return "leaving"
	case console.SteppedDown:
		return "stepped down"
	case console.ReloadRejected:
		return "reload failed"
	case console.Cut:
		return "no quorum"
	case console.Silent:
		return "unresponsive"
	case console.Unknown:
		return "no report"
	case console.Dead:
		return "down"
	case console.Well:
		return "healthy"
	case console.Joining, console.Left:
	}
	return string(h)
}

func (s *screen) health(m *console.Member) string {
	text := pad(healthText(m.Health), 13)
	switch m.Health {
	case console.Well:
		return s.color.Green(text)
	case console.Dead, console.Cut, console.Silent:
		return s.color.Red(text)
	case console.Unknown, console.Left:
		return text
	case console.Moving, console.Joining, console.Draining, console.SteppedDown, console.ReloadRejected:
	}
	return s.color.Yellow(text)
}

func (s *screen) hotKeys() []string {
	st := s.state
	if !st.Admin {
		return []string{s.color.Bold("HOT KEYS"), "admins only: pass --token-file FILE or --secure DIR"}
	}
	if len(st.Hot) == 0 {
		return []string{s.color.Bold("HOT KEYS"), "no key has enough traffic to be listed"}
	}
	long := max(s.width-44, 20)
	lines := []string{s.color.Bold(fmt.Sprintf("%s %9s  %s", pad("HOT KEYS", long), "RATE/S", "DECIDED BY"))}
	for _, k := range st.Hot {
		lines = append(lines, fmt.Sprintf("%s %9s  %s", pad(keyText(k.Key), long), perSecond(k.Rate), decisionSources(k)))
	}
	return lines
}

// decisionSources breaks down where k's requests were decided.
func decisionSources(k cluster.HotKey) string {
	part := func(n float64) string { return fmt.Sprintf("%.0f%%", 100*n/max(k.Rate, 0.001)) }
	var by []string
	if held := k.Rate - k.Leased - k.Denied; held/max(k.Rate, 0.001) >= 0.005 {
		by = append(by, "holder "+part(held))
	}
	if k.Leased > 0 {
		by = append(by, "leases "+part(k.Leased))
	}
	if k.Denied > 0 {
		by = append(by, "denials "+part(k.Denied))
	}
	return strings.Join(by, ", ")
}

func (s *screen) events() []string {
	lines := []string{s.color.Bold("EVENTS")}
	for _, v := range slices.Backward(s.recent) {
		lines = append(lines, v.At.In(s.zone).Format("15:04:05")+"  "+cli.Printable(v.Text))
	}
	if len(lines) == 1 {
		lines = append(lines, "nothing yet")
	}
	return lines
}

// pad truncates or pads s to width.
func pad(s string, width int) string {
	s = ansi.Truncate(s, width, "…")
	return s + strings.Repeat(" ", max(0, width-ansi.StringWidth(s)))
}

// meter draws a fraction from 0 to 1 as a bar of the given width.
func meter(share float64, width int) string {
	eighths := int(math.Round(min(max(share, 0), 1) * float64(width) * 8))
	full, part := eighths/8, eighths%8
	bar := strings.Repeat("█", full)
	if part > 0 {
		bar += string([]rune("▏▎▍▌▋▊▉")[part-1])
	}
	return pad(bar, width)
}

func sparkline(values []float64, width int) string {
	values = values[max(0, len(values)-width):]
	most := 0.0
	for _, v := range values {
		most = max(most, v)
	}
	if most == 0 {
		return ""
	}
	var b strings.Builder
	for _, v := range values {
		b.WriteRune([]rune("▁▂▃▄▅▆▇█")[min(7, int(v/most*7.99))])
	}
	return b.String()
}

// perSecond formats a rate. Small rates have more digits.
func perSecond(n float64) string {
	switch {
	case n >= 9_999_500:
		return fmt.Sprintf("%.1fM", n/1e6)
	case n >= 999_950:
		return fmt.Sprintf("%.2fM", n/1e6)
	case n >= 99_999.5:
		return fmt.Sprintf("%.0fk", n/1e3)
	case n >= 9.95:
		return cli.Count(int64(math.Round(n)))
	case n > 0.04:
		return fmt.Sprintf("%.1f", n)
	}
	return "0"
}
