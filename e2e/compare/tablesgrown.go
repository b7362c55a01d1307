package main

import "strconv"

// writeGrownKeys adds the tables about growing numbers of keys.
func (rs *results) writeGrownKeys(p *page) {
	p.para("## As keys grow")
	p.para("One goroutine asks about random keys that exist, inside the process: ns of a check, and bytes of heap that a key takes beyond " +
		"its own. Measured before the rounds; ± is over three tries with the same memory.")
	rs.show(p, plotKeysTime)
	rs.show(p, plotKeysBytes)
	p.head("who", "keys", "ns", "B/key")
	for _, who := range grownCandidates() {
		for _, g := range rs.GrownKeys {
			if g.Who == who {
				p.row(who, grouped(strconv.Itoa(g.Keys)), figure(g.NS, ""), formatNumber(g.Bytes))
			}
		}
	}
	p.gap()
	p.para("Garbage collections with the most keys that each was asked about, while one goroutine asks: how long each took, how long all "+
		"stood still (`%s`, p99.9 where there were enough of them), and ns of a check meanwhile.", pauseMetric)
	p.head("who", "keys", "collection, ms", "pauses", "p50, µs", "p99, µs", "longest, µs", "ns meanwhile")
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
	p.para("The memory of a key at its holder, which records changes, and at its heir, which keeps the replica, in bytes beyond the key's " +
		"own. Both are stores as nodes have them, and the replica is filled with the holder's changes.")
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
	p.para("One process with a node that holds %s keys, and with a table that was told of as many replicas, as the node's is by others. A "+
		"key takes %s bytes in it beyond its own, for holder and replica together.", grouped(strconv.Itoa(f.Keys)), formatNumber(f.Bytes))
	f.writeGC(p)
	p.para("The time from one check to the next while the tables grow from nothing, and of the same checks once they do not grow any more: "+
		"what the machine takes away is in both. One shard of a table that grows from nothing to %d keys, the most that it has, stops for "+
		"%s µs at the longest, beside %s µs once it does not grow.", shardKeys, formatNumber(f.Shard), formatNumber(f.ShardQuiet))
	p.head("what", "p50, µs", "p99.9, µs", "longest, µs", "above 1 ms")
	p.row("growing", formatNumber(f.Growing.P50), formatNumber(f.Growing.P999), formatNumber(f.Growing.Longest), strconv.FormatInt(f.Growing.Over, 10))
	p.row("not growing", formatNumber(f.Quiet.P50), formatNumber(f.Quiet.P999), formatNumber(f.Quiet.Longest), strconv.FormatInt(f.Quiet.Over, 10))
	p.gap()
}

// writeGC adds the costs of garbage collections.
func (f *full) writeGC(p *page) {
	p.para("How long all stood still for garbage collections (`%s`), which were made one after the other, under three loads in turns. Where "+
		"nobody asks the node two goroutines hash and read the clock beside the same memory: what such a process has too is the runtime's and "+
		"the machine's.", pauseMetric)
	p.head("load", "collection, ms", "pauses", "p50, µs", "p99, µs", "p99.9, µs", "longest, µs")
	for _, g := range f.GC {
		c := g.Cost
		p.row(g.Load, figure(c.Took, ""), strconv.FormatUint(c.Pauses, 10), formatNumber(c.P50), formatNumber(c.P99), formatNumber(c.P999), formatNumber(c.Most))
	}
	p.gap()
	if f.Blind != "" {
		p.para("The part of that which the machine caused is not known: %s.", f.Blind)
		return
	}
	p.para("More turns with a lookout beside them: a thread on each processor that runs every %v with the highest priority. When it "+
		"is late, no program could have run: the kernel was busy or, on a virtual machine, its host had taken the processor. The rest of "+
		"a pause, without these times, is the most that Noria can have caused.", lookoutPeriod)
	p.head("load", "some processor away, %", "pauses", "p99.9, µs", "above 1 ms", "left: p50, µs", "p99, µs", "p99.9, µs", "longest, µs", "above 1 ms")
	for _, g := range f.GC {
		s := g.Stood
		p.row(g.Load, formatNumber(100*s.Withheld), strconv.Itoa(s.Pauses), formatNumber(s.P999), strconv.Itoa(s.Over),
			formatNumber(s.Left50), formatNumber(s.Left99), formatNumber(s.Left999), formatNumber(s.LeftMost), strconv.Itoa(s.LeftOver))
	}
	p.gap()
}
