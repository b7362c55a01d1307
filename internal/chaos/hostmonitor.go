package chaos

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/clock"
)

// A hostMonitor measures timer delays and CPU steal, so that a stalled machine is not mistaken for
// a violation.
type hostMonitor struct {
	base time.Time

	mu     sync.Mutex
	stalls []hostStall // guarded by mu

	stolen     cpuStats // cumulative; guarded by mu
	stealSpans []Span   // guarded by mu
	runnable   float64  // runnable threads per CPU, summed over readings; guarded by mu
	readings   int      // guarded by mu
}

type hostStall struct{ from, to time.Duration }

const (
	monitorTick       = 5 * time.Millisecond
	minRecordedStall  = 5 * time.Millisecond
	maxRecordedStalls = 100_000
)

func (m *hostMonitor) run(ctx context.Context) {
	for {
		due := time.Now().Add(monitorTick)
		if !clock.Pause(ctx, monitorTick) {
			return
		}
		if late := time.Since(due); late > minRecordedStall {
			m.mu.Lock()
			if len(m.stalls) < maxRecordedStalls {
				m.stalls = append(m.stalls, hostStall{due.Sub(m.base), due.Sub(m.base) + late})
			}
			m.mu.Unlock()
		}
	}
}

// longestStall returns the longest stall that overlaps [from, to].
func (m *hostMonitor) longestStall(from, to time.Duration) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	var most time.Duration
	for _, r := range m.stalls {
		if r.from <= to && r.to >= from {
			most = max(most, r.to-r.from)
		}
	}
	return most
}

// A Span is a time span of a run.
type Span struct{ From, To time.Duration }

const (
	stolenTick  = 100 * time.Millisecond
	stolenShare = 4 // steal of 1/stolenShare or more slows nodes, and is recorded
)

const procStat = "/proc/stat"

// cpuStats has CPU times since boot, in 10 ms ticks.
type cpuStats struct {
	count  int
	stolen uint64
	all    uint64

	runnable int // threads, at this moment
}

// readCPUStats parses /proc/stat: an aggregate line (user, nice, system, idle, iowait, irq,
// softirq, steal), then one per CPU.
func readCPUStats(path string) (p cpuStats, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return p, err
	}
	line, _, _ := bytes.Cut(text, []byte("\n"))
	words := bytes.Fields(line)
	if len(words) < 9 || string(words[0]) != "cpu" {
		return p, fmt.Errorf("%s: no aggregate CPU line", path)
	}
	for i, word := range words[1:9] {
		n, err := strconv.ParseUint(string(word), 10, 64)
		if err != nil {
			return p, fmt.Errorf("%s: %w", path, err)
		}
		p.all += n
		if i == 7 {
			p.stolen = n
		}
	}
	p.count = bytes.Count(text, []byte("\ncpu"))
	if _, rest, ok := bytes.Cut(text, []byte("\nprocs_running ")); ok {
		line, _, _ = bytes.Cut(rest, []byte("\n"))
		p.runnable, _ = strconv.Atoi(string(line)) // 0 if invalid
	}
	return p, nil
}

// watchCPU records high CPU steal until ctx ends. Only Linux VMs report it.
func (m *hostMonitor) watchCPU(ctx context.Context) {
	tick := time.NewTicker(stolenTick)
	defer tick.Stop()
	was, err := readCPUStats(procStat)
	for from := time.Since(m.base); err == nil; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		var is cpuStats
		if is, err = readCPUStats(procStat); err == nil {
			to := time.Since(m.base)
			m.recordCPU(was, is, from, to)
			was, from = is, to
		}
	}
}

// recordCPU adds the difference between two readings.
func (m *hostMonitor) recordCPU(was, is cpuStats, from, to time.Duration) {
	stolen, all := is.stolen-was.stolen, is.all-was.all
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stolen.stolen += stolen
	m.stolen.all += all
	m.runnable += float64(is.runnable) / float64(max(is.count, 1))
	m.readings++
	ticks := uint64(is.count) * uint64((to-from)/(10*time.Millisecond))
	if 2*all < ticks || all == 0 || stolen*stolenShare < all || len(m.stealSpans) == maxRecordedStalls {
		return // too few ticks: the clock is not a real one
	}
	if last := len(m.stealSpans) - 1; last >= 0 && m.stealSpans[last].To == from {
		m.stealSpans[last].To = to
		return
	}
	m.stealSpans = append(m.stealSpans, Span{from, to})
}

// steal returns the periods of high CPU steal, and the stolen fraction of the whole run.
func (m *hostMonitor) steal() (spans []Span, part float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.stealSpans, float64(m.stolen.stolen) / float64(max(m.stolen.all, 1))
}

// meanRunnable returns the mean runnable threads per CPU, or 0 if unknown.
func (m *hostMonitor) meanRunnable() float64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.runnable / float64(max(m.readings, 1))
}

// hadCPUSteal reports whether steal was high during or just before r.
func (h *History) hadCPUSteal(r Record) bool {
	for _, s := range h.Withheld {
		if r.Called <= s.To+stolenTick && r.Returned >= s.From {
			return true
		}
	}
	return false
}
