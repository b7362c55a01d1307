package main

import "fmt"

// writeRESP adds the tables of services that are asked over Redis' protocol, if any was measured.
func (rs *results) writeRESP(p *page) {
	var tables []respTable
	for _, t := range respTables() {
		if t.rows = rs.respRows(t.load, t.callers); len(t.rows) > 0 {
			tables = append(tables, t)
		}
	}
	if len(tables) == 0 {
		return
	}
	p.para("## Redis protocol")
	p.para("Keys are random, as above. Each connection waits for all responses before sending more commands. One minimal client drives all "+
		"servers, so these figures exclude client library overhead. It sends CL.THROTTLE to Noria's `--redis` port, and EVALSHA with the same "+
		"GCRA script to Redis. With %d pipelined commands, p50 and p99 cover the whole pipeline. In a three-node cluster, two thirds of "+
		"checks are forwarded.", pipelined)
	for _, t := range tables {
		p.para("### %s", t.title)
		p.head("candidate", "limit", "checks/s", "p50, µs", "p99, µs", "CPU, µs", "wrong", "throughput / Redis")
		redis := rs.remote(remoteCase{respRedis, t.load, t.callers})
		for _, r := range t.rows {
			p.row(append(r.cellsWithLimit(), figure(r.PerSecond.over(redis.PerSecond), "×"))...)
		}
		p.gap()
	}
}

// A respTable is a table of one load over Redis' protocol.
type respTable struct {
	load    string
	callers int
	title   string
	rows    []*remote
}

// respTables returns the tables without their rows, in the order of the page.
func respTables() []respTable {
	return []respTable{
		{load: spread, callers: 1, title: "1 connection"},
		{load: spread, callers: manyCallers, title: "64 connections"},
		{load: piped, callers: 1, title: fmt.Sprintf("1 connection, %d pipelined commands", pipelined)},
		{load: piped, callers: manyCallers, title: fmt.Sprintf("64 connections, %d pipelined commands", pipelined)},
	}
}

// respRows returns the results of all services that were measured over Redis' protocol.
func (rs *results) respRows(load string, callers int) (rows []*remote) {
	for _, who := range respOrder() {
		if r := rs.remote(remoteCase{who, load, callers}); len(r.PerSecond) > 0 {
			rows = append(rows, r)
		}
	}
	return rows
}
