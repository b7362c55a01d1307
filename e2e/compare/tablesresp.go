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
		"servers, so these figures exclude client library overhead. It sends CL.THROTTLE to Noria's `--redis` port, EVALSHA with the same "+
		"GCRA script to Redis, and THROTTLE to throttlecrab. With %d pipelined commands, p50 and p99 cover the whole pipeline. In a "+
		"three-node cluster, two thirds of checks are forwarded. throttlecrab writes each response separately with Nagle's algorithm "+
		"enabled, so its pipelines wait for delayed ACKs.", pipelined)
	for _, t := range tables {
		p.para("### %s", t.title)
		p.head("candidate", "limit", "checks/s", "p50, µs", "p99, µs", "CPU, µs", "wrong")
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
				what:  fmt.Sprintf("Redis protocol, %s, %s: throughput vs. Redis with a script", fleetOf(nodes), t.title),
				bound: bound, unit: "×", measured: noria.PerSecond.over(redis.PerSecond),
			})
		}
	}
	return all
}
