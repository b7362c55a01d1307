package main

import "strconv"

// writeGrownKeys adds the tables about growing numbers of keys.
func (rs *results) writeGrownKeys(p *page) {
	p.para("## Scaling with key count")
	p.para("One goroutine checks random existing keys in process. The table shows time per check and heap usage per key, excluding the key " +
		"itself. These are measured before the rounds; ± covers three runs on the same memory.")
	rs.show(p, plotKeysTime)
	rs.show(p, plotKeysBytes)
	p.head("candidate", "keys", "ns", "B/key")
	for _, who := range grownCandidates() {
		for _, g := range rs.GrownKeys {
			if g.Who == who {
				p.row(who, grouped(strconv.Itoa(g.Keys)), figure(g.NS, ""), formatNumber(g.Bytes))
			}
		}
	}
	p.gap()
	p.para("The next table shows garbage collection at each candidate's largest key count, with one goroutine running checks: cycle "+
		"duration, stop-the-world pauses (`%s`), and time per check during collection.", pauseMetric)
	p.head("candidate", "keys", "collection, ms", "pauses", "p50, µs", "p99, µs", "longest, µs", "ns during GC")
	for _, who := range grownCandidates() {
		var last *grownKeys
		for _, g := range rs.GrownKeys {
			if g.Who == who {
				last = g
			}
		}
		if last != nil {
			c := last.GC
			p.row(last.Who, grouped(strconv.Itoa(last.Keys)), figure(c.Took, ""), strconv.FormatUint(c.Pauses, 10), formatNumber(c.P50),
				formatNumber(c.P99), formatNumber(c.Most), formatNumber(c.NS))
		}
	}
	p.gap()
	if len(rs.Replicas) == 0 {
		return
	}
	p.para("The next table shows memory per key, excluding the key itself, on its holder, which tracks changes, and its heir (backup), which " +
		"stores the replica. Both stores are configured as in a node, and the replica is built from the holder's changes.")
	p.head("keys", "holder, B/key", "replica, B/key")
	for _, c := range rs.Replicas {
		p.row(grouped(strconv.Itoa(c.Keys)), formatNumber(c.Holder), formatNumber(c.Replica))
	}
	p.gap()
	if rs.Full != nil {
		rs.Full.write(p)
	}
}

// write adds the results of a full process.
func (f *full) write(p *page) {
	p.para("### A full node")
	p.para("One process runs a node with %s keys, plus a table with as many replicas, populated as if by peers. A key and a replica together "+
		"take %s bytes, excluding the key itself.", grouped(strconv.Itoa(f.Keys)), formatNumber(f.Bytes))
	f.writeGC(p)
	p.para("The next table shows the interval between checks while the hash tables grow from empty, and for the same checks afterward. Both "+
		"include machine stalls. A shard that grows from empty to its maximum of %d keys pauses for at most %s µs, compared with %s µs "+
		"when it is not growing.", shardKeys, formatNumber(f.Shard), formatNumber(f.ShardQuiet))
	p.head("phase", "p50, µs", "p99.9, µs", "longest, µs", "above 1 ms")
	p.row("growing", formatNumber(f.Growing.P50), formatNumber(f.Growing.P999), formatNumber(f.Growing.Longest), strconv.FormatInt(f.Growing.Over, 10))
	p.row("not growing", formatNumber(f.Quiet.P50), formatNumber(f.Quiet.P999), formatNumber(f.Quiet.Longest), strconv.FormatInt(f.Quiet.Over, 10))
	p.gap()
}

// writeGC adds the costs of garbage collections.
func (f *full) writeGC(p *page) {
	p.para("The table shows stop-the-world pauses (`%s`) for back-to-back garbage collections under three alternating loads. In the "+
		"baseline, two goroutines only compute hashes and read the clock, with the same heap, so its pauses are due to the runtime and "+
		"the machine.", pauseMetric)
	p.head("load", "collection, ms", "pauses", "p50, µs", "p99, µs", "p99.9, µs", "longest, µs")
	for _, g := range f.GC {
		c := g.Cost
		p.row(g.Load, figure(c.Took, ""), strconv.FormatUint(c.Pauses, 10), formatNumber(c.P50), formatNumber(c.P99), formatNumber(c.P999), formatNumber(c.Most))
	}
	p.gap()
	if f.Blind != "" {
		p.para("The machine's contribution to these pauses is unknown: %s.", f.Blind)
		return
	}
	p.para("Further runs add a stall detector: a top-priority thread on each CPU that wakes every %v. When it is late, no program could have "+
		"run, because the kernel was busy or the VM's host had taken the CPU. The net pause excludes these stalls, and is an upper bound "+
		"on Noria's contribution.", lookoutPeriod)
	p.head("load", "any CPU stalled, %", "pauses", "p99.9, µs", "above 1 ms", "net: p50, µs", "p99, µs", "p99.9, µs", "longest, µs", "above 1 ms")
	for _, g := range f.GC {
		s := g.Stood
		p.row(g.Load, formatNumber(100*s.Withheld), strconv.Itoa(s.Pauses), formatNumber(s.P999), strconv.Itoa(s.Over),
			formatNumber(s.Left50), formatNumber(s.Left99), formatNumber(s.Left999), formatNumber(s.LeftMost), strconv.Itoa(s.LeftOver))
	}
	p.gap()
}
