package chaos

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/noriahq/noria/e2e/internal/loadgen"
)

// A meter measures how late this machine's timers fire. If the machine stands still for a second, the fleet has broken
// no promise, although it may look so.
type meter struct {
	base time.Time

	mu    sync.Mutex
	rests []rest // guarded by mu

	stolen   processors // since the start of the meter; guarded by mu
	withheld []Span     // guarded by mu
	runnable float64    // sum over all readings of the runnable threads for each processor; guarded by mu
	readings int        // guarded by mu
}

// A rest is a time in which no code ran.
type rest struct{ from, to time.Duration }

const (
	meterTick = 5 * time.Millisecond
	meterNote = 5 * time.Millisecond // shortest delay that is recorded
	maxRests  = 100_000
)

// run measures until ctx ends.
func (m *meter) run(ctx context.Context) {
	for {
		due := time.Now().Add(meterTick)
		if !loadgen.Sleep(ctx, meterTick) {
			return
		}
		if late := time.Since(due); late > meterNote {
			m.mu.Lock()
			if len(m.rests) < maxRests {
				m.rests = append(m.rests, rest{due.Sub(m.base), due.Sub(m.base) + late})
			}
			m.mu.Unlock()
		}
	}
}

// longestRest returns the length of the longest rest that overlaps with the span.
func (m *meter) longestRest(from, to time.Duration) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	var most time.Duration
	for _, r := range m.rests {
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
	stolenShare = 4 // a span is recorded if at least 1/stolenShare of its processor time was withheld, which is enough to slow nodes
)

// procStat is the file with Linux's processor statistics.
const procStat = "/proc/stat"

// processors is a snapshot of the statistics of this machine's processors since it started, in ticks of 10 ms.
type processors struct {
	count  int    // number of processors
	stolen uint64 // time that the host of this virtual machine gave to others
	all    uint64

	runnable int // threads that run or wait for a processor at this moment
}

// readProcessors parses a file like /proc/stat. It begins with a line for all processors (user, nice, system, idle,
// iowait, irq, softirq, steal), followed by one for each.
func readProcessors(path string) (p processors, err error) {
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
		p.runnable, _ = strconv.Atoi(string(line)) // stays 0 if it is no number
	}
	return p, nil
}

// watchProcessors records, until ctx ends, when the host of this virtual machine withholds a large share of the
// processor time. Real machines and other systems do not report this; then it records nothing.
func (m *meter) watchProcessors(ctx context.Context) {
	tick := time.NewTicker(stolenTick)
	defer tick.Stop()
	was, err := readProcessors(procStat)
	for from := time.Since(m.base); err == nil; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		var is processors
		if is, err = readProcessors(procStat); err == nil { // otherwise the values are not valid
			to := time.Since(m.base)
			m.recordProcessors(was, is, from, to)
			was, from = is, to
		}
	}
}

// recordProcessors adds the difference between two readings.
func (m *meter) recordProcessors(was, is processors, from, to time.Duration) {
	stolen, all := is.stolen-was.stolen, is.all-was.all
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stolen.stolen += stolen
	m.stolen.all += all
	m.runnable += float64(is.runnable) / float64(max(is.count, 1))
	m.readings++
	ticks := uint64(is.count) * uint64((to-from)/(10*time.Millisecond))
	if 2*all < ticks || all == 0 || stolen*stolenShare < all || len(m.withheld) == maxRests {
		return // too few ticks: the clock is not a real one
	}
	if last := len(m.withheld) - 1; last >= 0 && m.withheld[last].To == from {
		m.withheld[last].To = to
		return
	}
	m.withheld = append(m.withheld, Span{from, to})
}

// withheldSpans returns the times when processors were withheld, and the withheld share of the processor time of the whole run.
func (m *meter) withheldSpans() (spans []Span, part float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.withheld, float64(m.stolen.stolen) / float64(max(m.stolen.all, 1))
}

// meanRunnable returns how many threads wanted each processor on average, or 0 if the system does not report that.
func (m *meter) meanRunnable() float64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.runnable / float64(max(m.readings, 1))
}

// wasWithheld reports whether processors were withheld during r, or just before it.
func (h *History) wasWithheld(r Record) bool {
	for _, s := range h.Withheld {
		if r.Called <= s.To+stolenTick && r.Returned >= s.From {
			return true
		}
	}
	return false
}
