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
	p.para("## From any language, over Redis' protocol")
	p.para("Random keys, as above. Each connection sends the next commands when it has all answers to those before, and the same small client "+
		"asks all, so these figures are not those of a client library. Noria is asked by CL.THROTTLE at `--redis`, Redis by EVALSHA of the "+
		"same script as above, and throttlecrab's server by THROTTLE. With %d commands at once, p50 and p99 are the time until all are answered. "+
		"In a fleet of three, two of three checks go on to another node. "+
		"throttlecrab sends each answer by itself and leaves Nagle's algorithm on, so its pipelines wait for delayed acknowledgements.", pipelined)
	for _, t := range tables {
		p.para("### %s", t.title)
		p.head("who", "limit", "checks/s", "p50, µs", "p99, µs", "CPU, µs", "wrong")
		for _, r := range t.rows {
			p.row(r.cellsWithLimit()...)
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
		{load: piped, callers: 1, title: fmt.Sprintf("1 connection, %d commands at once", pipelined)},
		{load: piped, callers: manyCallers, title: fmt.Sprintf("64 connections, %d commands at once", pipelined)},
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

// respTargets returns the targets about services over Redis' protocol.
func (rs *results) respTargets() []target {
	var all []target
	for _, nodes := range fleets() {
		for _, t := range respTables() {
			bound := 1.0
			if nodes == 1 && t.load == piped {
				bound = 4
			}
			noria, redis := rs.remote(remoteCase{respNoria(nodes), t.load, t.callers}), rs.remote(remoteCase{respRedis, t.load, t.callers})
			all = append(all, target{
				what:  fmt.Sprintf("Redis' protocol, %s, %s: throughput of Redis with a script", fleetOf(nodes), t.title),
				bound: bound, unit: "×", measured: noria.PerSecond.over(redis.PerSecond),
			})
		}
	}
	return all
}
