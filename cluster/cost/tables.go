package cost

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// A table is one table of the manual.
type table struct {
	name string
	head []string
	rows [][]string
}

// String returns Markdown, right-aligning all but the first column.
func (t *table) String() string {
	var b strings.Builder
	line := func(cells []string) { fmt.Fprintf(&b, "| %s |\n", strings.Join(cells, " | ")) }
	line(t.head)
	rule := slices.Repeat([]string{"---:"}, len(t.head))
	rule[0] = "---"
	line(rule)
	for _, r := range t.rows {
		line(r)
	}
	return b.String()
}

func (t *table) addRow(cells ...string) { t.rows = append(t.rows, cells) }

// exampleCluster has the manual's load: 1,000 checks per second per node, on distinct keys if possible.
func exampleCluster(holders, gateways int, keys float64) Fleet {
	n := float64(holders + gateways)
	return Fleet{
		Holders: holders, Gateways: gateways, Partitions: Ring, Keys: keys, Checks: 1000 * n,
		Active: min(keys, 1000*n), KeyLen: 16, NameLen: 28,
	}
}

// sizes returns the manual's holder and gateway counts.
func sizes() (all [][2]int) {
	for _, nodes := range []int{3, 7, 10, 30, 200, 1000} {
		f := Auto(nodes)
		all = append(all, [2]int{f.Holders, f.Gateways})
	}
	return append(all, [2]int{200, 0})
}

// tables returns the tables of the manual by name.
func tables() map[string]string {
	all := map[string]string{}
	for _, t := range []table{checksTable(), idleTable(), loadTable(), movesTable(), memoryTable()} {
		all[t.name] = t.String()
	}
	return all
}

func sizeLabel(s [2]int) string {
	return fmt.Sprint(formatNumber(float64(s[0]+s[1])), "/", s[0])
}

func checksTable() table {
	t := table{
		name: "checks", head: []string{"nodes/holders", "local", "forwarded", "streams", "streams per holder", "streams per gateway"},
	}
	for _, s := range sizes() {
		f := exampleCluster(s[0], s[1], 1e6)
		t.addRow(sizeLabel(s), percent(f.local()), percent(1-f.local()), formatNumber(float64(f.Streams())),
			formatNumber(float64(f.holderStreams())), gatewayOnly(f, formatNumber(float64(f.gatewayStreams()))))
	}
	return t
}

func idleTable() table {
	t := table{name: "quiet", head: []string{
		"nodes/holders", "holder heartbeats, in and out", "heartbeat bytes", "gateway heartbeats", "gossip packets",
		"gossip bytes", "full sync bytes", "bytes per join",
	}}
	for _, s := range sizes() {
		f := exampleCluster(s[0], s[1], 1e6)
		t.addRow(sizeLabel(s), formatNumber(f.IdleHeartbeats()),
			formatBytes(f.IdleHeartbeats()*(CoreMessageBytes+EmptyResponseBytes+2*statusBytes)),
			gatewayOnly(f, formatNumber(f.GatewayHeartbeats())), formatNumber(f.Packets()), formatBytes(f.PacketBytes()),
			formatBytes(f.ExchangeBytes()), formatBytes(f.broadcastBytes()))
	}
	return t
}

func loadTable() table {
	t := table{
		name: "load", head: []string{
			"nodes/holders", "changed keys per holder", "replication messages", "replication bytes", "heirs",
			"forwarded checks per holder", "check bytes",
		},
	}
	for _, s := range sizes() {
		f := exampleCluster(s[0], s[1], 1e8)
		in := f.forwarded() / float64(f.Holders)
		t.addRow(sizeLabel(s), formatNumber(f.Changed()*perSecond(Tick)), formatNumber(f.Replicas()),
			formatBytes(f.ReplicaBytes()), formatNumber(f.heirs()), formatNumber(in), formatBytes(in*f.checkBytes(1)))
	}
	return t
}

func movesTable() table {
	t := table{
		name: "moves", head: []string{
			"nodes/holders", "keys", "partitions per holder", "partitions moved", "buckets moved",
			"bytes, with replicas", "handoff time", "replication time", "claims", "claim bytes",
		},
	}
	for _, s := range sizes() {
		for _, keys := range []float64{1e6, 1e8} {
			f := exampleCluster(s[0], s[1], keys)
			c := f.Join()
			t.addRow(sizeLabel(s), formatNumber(keys), formatNumber(f.partitionsOf()), formatNumber(c.Moved),
				formatNumber(c.movedKeys), formatBytes(c.Bytes), formatSeconds(c.Within), formatSeconds(c.Whole),
				formatNumber(c.Claims), formatBytes(c.Wire))
		}
	}
	return t
}

func memoryTable() table {
	t := table{name: "memory", head: []string{"nodes/holders", "10^6 keys", "10^7 keys", "10^8 keys", "10^9 keys", "gateway node"}}
	for _, s := range sizes() {
		cells := []string{sizeLabel(s)}
		for _, keys := range []float64{1e6, 1e7, 1e8, 1e9} {
			cells = append(cells, formatBytes(exampleCluster(s[0], s[1], keys).holderMemory()))
		}
		f := exampleCluster(s[0], s[1], 1e6)
		t.addRow(append(cells, gatewayOnly(f, formatBytes(f.GatewayMemory())))...)
	}
	return t
}

func gatewayOnly(f Fleet, text string) string {
	if f.Gateways == 0 {
		return ""
	}
	return text
}

func percent(x float64) string { return fmt.Sprintf("%.1f%%", 100*x) }

// formatNumber rounds to two significant digits. Integers below 10,000 are exact.
func formatNumber(x float64) string {
	if x >= 1e4 && x != math.Trunc(x) || x >= 1e7 {
		unit := math.Pow(10, math.Floor(math.Log10(x))-1)
		x = math.Round(x/unit) * unit
	}
	switch {
	case x < 10 && x != math.Trunc(x):
		return fmt.Sprintf("%.1f", x)
	default:
		return groupThousands(fmt.Sprintf("%.0f", x))
	}
}

func groupThousands(digits string) string {
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

func formatSeconds(seconds float64) string {
	switch {
	case seconds >= 600:
		return fmt.Sprintf("%.0f min", seconds/60)
	case seconds >= 10:
		return fmt.Sprintf("%.0f s", seconds)
	}
	return fmt.Sprintf("%.1f s", seconds)
}

func formatBytes(bytes float64) string {
	for _, u := range []struct {
		name string
		of   float64
	}{{"GB", 1e9}, {"MB", 1e6}, {"kB", 1e3}} {
		if bytes >= 0.9995*u.of { // avoids printing 1e+03 of the smaller unit
			return fmt.Sprintf("%.3g %s", bytes/u.of, u.name)
		}
	}
	return fmt.Sprintf("%.0f B", bytes)
}
