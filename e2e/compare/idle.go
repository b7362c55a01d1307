package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"time"
)

// idleNodes is the name by which -only selects the measurement of nodes without requests.
const idleNodes = "Noria, idle nodes"

// idle is a record of the costs of the nodes of a fleet that gets no requests. There is one value for each node.
type idle struct {
	Nodes int     `json:"nodes"`
	CPU   samples `json:"cpu_percent"` // of one processor
	MB    samples `json:"resident_mb"`
	OwnMB samples `json:"own_mb"` // without the pages of files
}

// measureIdle measures a node alone and a fleet of three at the same time. All of them have no requests. Before the measurement
// they run for a while, because nodes return memory to the system after 30 seconds.
func (r *run) measureIdle(ctx context.Context) error {
	if r.binary == "" || !r.wanted(idleNodes) {
		return nil
	}
	if runtime.GOOS != "linux" {
		return errors.New("/proc is needed, which only Linux has")
	}
	var all []*served
	defer func() {
		for _, s := range all {
			s.end()
		}
	}()
	for _, n := range fleets() {
		s, err := startServed(ctx, r.binary, n)
		if err != nil {
			return err
		}
		all = append(all, s)
	}
	if err := pause(ctx, r.options.settleTime); err != nil {
		return err
	}
	before, err := costsOf(all)
	if err != nil {
		return err
	}
	began := time.Now()
	if err := pause(ctx, r.options.idleTime); err != nil {
		return err
	}
	took := time.Since(began)
	after, err := costsOf(all)
	if err != nil {
		return err
	}
	for i, s := range all {
		cost := &idle{Nodes: len(s.nodes)}
		for k := range s.nodes {
			cost.CPU = append(cost.CPU, 100*float64(after[i][k].time-before[i][k].time)/float64(took))
			cost.MB = append(cost.MB, float64(after[i][k].resident)/1e6)
			cost.OwnMB = append(cost.OwnMB, float64(after[i][k].resident-after[i][k].shared)/1e6)
		}
		r.results.Idles = append(r.results.Idles, cost)
	}
	return nil
}

// pause waits for d, or until ctx ends.
func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// A cost is what a process has used so far.
type cost struct {
	time     time.Duration // of the processor
	resident int64         // memory in bytes
	shared   int64         // the part of resident that is pages of files, such as the binary
}

// costsOf returns the costs of each node of all fleets.
func costsOf(all []*served) ([][]cost, error) {
	costs := make([][]cost, len(all))
	for i, s := range all {
		for _, pid := range s.pids() {
			c, err := costOf(pid)
			if err != nil {
				return nil, err
			}
			costs[i] = append(costs[i], c)
		}
	}
	return costs, nil
}

// costOf returns the cost of a process. Its processor time is exact, unlike that of processorTime, whose unit is 10 ms.
func costOf(pid int) (cost, error) {
	proc := fmt.Sprintf("/proc/%d", pid)
	threads, err := filepath.Glob(proc + "/task/*/schedstat")
	if err != nil || len(threads) == 0 {
		return cost{}, fmt.Errorf("no threads in %s", proc)
	}
	var c cost
	for _, path := range threads {
		ns, err := fieldOf(path, 0)
		if err != nil {
			return cost{}, err
		}
		c.time += time.Duration(ns)
	}
	pages, err := fieldOf(proc+"/statm", 1)
	if err != nil {
		return cost{}, err
	}
	shared, err := fieldOf(proc+"/statm", 2)
	c.resident, c.shared = pages*int64(os.Getpagesize()), shared*int64(os.Getpagesize())
	return c, err
}

// fieldOf returns the number in the field at index i of a file with one line.
func fieldOf(path string, i int) (int64, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	fields := bytes.Fields(text)
	if len(fields) <= i {
		return 0, fmt.Errorf("%s: %d fields, want more than %d", path, len(fields), i)
	}
	return strconv.ParseInt(string(fields[i]), 10, 64)
}

// writeIdle adds the table of nodes without requests, if they were measured.
func (rs *results) writeIdle(p *page) {
	if len(rs.Idles) == 0 {
		return
	}
	p.para("## Nodes that nobody asks")
	p.para("`noria serve` with all ports open and no requests, 40 seconds after its start. The processor time of a node, in percent of one " +
		"processor, and its resident memory, which includes the pages of the binary. Own memory is without these: nodes on one " +
		"machine share them, and the system takes them back when it needs them. ± is over the nodes of the fleet.")
	p.head("fleet", "processor time, %", "memory, MB", "own memory, MB")
	for _, i := range rs.Idles {
		p.row(fleetOf(i.Nodes), figure(i.CPU, ""), figure(i.MB, ""), figure(i.OwnMB, ""))
	}
	p.gap()
}
