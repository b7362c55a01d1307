package disktest

import (
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cespare/xxhash/v2"
)

const (
	maxLatency = 200 * time.Microsecond
	hangTime   = 3 * time.Second // beyond the timeout of a disk.Guard

	// The disk is either healthy or faulty for each period of this length.
	faultPeriod = 1500 * time.Millisecond
)

// A Process is one run of a program on an FS, in a synctest bubble. Its operations take time, may
// fail or hang, and one of them may be interrupted by a crash or a power loss. The program keeps
// running after that, without faults, but its successor sees none of its later work. A Process is
// safe for concurrent use.
type Process struct {
	fs         *FS
	seed       uint64
	errorRates map[string]float64 // by operation, in faulty periods
	hangRate   float64
	crashRate  float64
	losesPower bool

	mu        sync.Mutex
	faults    Faults    // guarded by mu
	hungUntil time.Time // guarded by mu
	trace     []string  // guarded by mu
	next      *FS       // set by the crash; guarded by mu
}

// Faults counts the faults that a Process has met.
type Faults struct {
	All   int
	Syncs int // failed syncs, and hangs, during which no sync can run
}

// startProcess begins a Process on m, with random fault rates.
func startProcess(m *FS, random *rand.Rand) *Process {
	pick := func(rates ...float64) float64 { return rates[random.IntN(len(rates))] }
	p := &Process{
		fs: m, seed: random.Uint64(), errorRates: map[string]float64{},
		crashRate: pick(0, 0.003, 0.01, 0.05), losesPower: random.IntN(2) == 0,
	}
	if random.IntN(2) == 0 {
		for op := range strings.FieldsSeq("open read close stat readdir mkdir") {
			p.errorRates[op] = pick(0, 0, 0, 0.05)
		}
		for op := range strings.FieldsSeq("write sync truncate rename link remove") {
			p.errorRates[op] = pick(0, 0, 0.05, 0.3, 1)
		}
		p.hangRate = pick(0, 0, 0.01)
	}
	m.Fault = p.onOperation
	return p
}

// draw returns a number in [0, 1). It depends on its subject instead of the order of calls, which
// the goroutine scheduler would change between runs of one seed.
func (p *Process) draw(subject string, at time.Time) float64 {
	return rand.New(rand.NewPCG(p.seed^xxhash.Sum64String(subject), uint64(at.UnixNano()))).Float64()
}

func (p *Process) onOperation(op, path string) error {
	name := filepath.Base(path) // a temporary directory differs between runs
	time.Sleep(1 + time.Duration(p.draw(op+name, time.Now())*float64(maxLatency)))
	hangs, err := p.chooseFault(op, name, time.Now())
	if hangs {
		time.Sleep(hangTime)
	}
	return err
}

func (p *Process) chooseFault(op, name string, now time.Time) (hangs bool, err error) {
	if p.draw("crash", now) < p.crashRate {
		p.Crash()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.next != nil {
		return false, nil
	}
	event := op + " " + name
	if p.draw("period", now.Truncate(faultPeriod)) < 0.5 && p.draw("error", now) < p.errorRates[op] {
		err, event = syscall.EIO, event+" FAILS"
	}
	if p.draw("hang", now) < p.hangRate {
		hangs, event = true, event+" HANGS"
	}
	if hangs {
		p.hungUntil = now.Add(hangTime + time.Millisecond)
	}
	if hangs || err != nil {
		p.faults.All++
	}
	if hangs || err != nil && op == "sync" {
		p.faults.Syncs++
	}
	p.record(event)
	return hangs, err
}

func (p *Process) record(event string) {
	p.trace = append(p.trace, time.Now().Format("04:05.000000 ")+event)
}

// Faults returns the counts so far.
func (p *Process) Faults() Faults {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.countFaults()
}

// countFaults counts an ongoing hang again, so that every later count differs from this one.
func (p *Process) countFaults() Faults {
	count := p.faults
	if time.Now().Before(p.hungUntil) {
		p.faults.All++
		p.faults.Syncs++
	}
	return count
}

// Acknowledge calls update with the counts so far and traces the event, unless p has crashed, in
// which case no client could have seen it. Updates run one at a time, and must not call p.
func (p *Process) Acknowledge(event string, update func(Faults)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.next == nil {
		p.record(event)
		update(p.countFaults())
	}
}

// HasCrashed reports whether p has ended.
func (p *Process) HasCrashed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.next != nil
}

// Crash ends p unless it has ended, and returns the filesystem of the next process.
func (p *Process) Crash() (next *FS, lostPower bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.next != nil:
	case p.losesPower:
		p.next = p.fs.AfterPowerLoss()
		p.record("POWER LOSS")
	default:
		p.next = p.fs.AfterCrash()
		p.record("CRASH")
	}
	return p.next, p.losesPower
}

func (p *Process) String() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return strings.Join(p.trace, "\n")
}

// Histories runs a subtest in a bubble for each seed below count. Each call of start begins the
// next Process, on the files that the last one left. A failed subtest logs all their operations.
func Histories(t *testing.T, count int, run func(t *testing.T, random *rand.Rand, start func() (*Process, *FS))) {
	t.Helper()
	for seed := range uint64(count) {
		isPassed := t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				random, files := rand.New(rand.NewPCG(seed, 1)), New(seed)
				var all []*Process
				defer func() {
					time.Sleep(2 * hangTime) // abandoned operations must end within the bubble
					for i := 0; t.Failed() && i < len(all); i++ {
						t.Logf("process %d:\n%v", i+1, all[i])
					}
				}()
				run(t, random, func() (*Process, *FS) {
					if len(all) > 0 {
						files, _ = all[len(all)-1].Crash()
						time.Sleep(2 * hangTime)
					}
					all = append(all, startProcess(files, random))
					return all[len(all)-1], files
				})
			})
		})
		if !isPassed {
			return
		}
	}
}
