package chaos

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// "nobody notices" is the guarantee that joins and leaves cause no failed or degraded responses.
// History.Withheld lists the periods of high CPU steal, and Crowded is the mean number of runnable
// threads per CPU.

func TestCPUStealExcusesDegradedResponses(t *testing.T) {
	testtier.Slow(t)
	h, v := runFake(t, busyPlan(Step{At: 30 * second, Do: Join}), bugs{degradeMoves: true})
	if !slices.Contains(violations(v), "nobody notices") {
		t.Fatalf("violations: %q, want that nobody notices among them", violations(v))
	}
	for _, c := range []struct {
		name     string
		withheld []Span
		kept     bool
	}{
		{"all the time", []Span{{0, h.Took}}, true},
		{"before", []Span{{0, 29 * second}}, false},
		{"after", []Span{{h.Took - second, h.Took}}, false},
	} {
		h.Withheld = c.withheld
		if got := !slices.Contains(violations(Judge(h)), "nobody notices"); got != c.kept {
			t.Errorf("CPU steal %s: kept is %v, want %v", c.name, got, c.kept)
		}
	}
}

func TestHighStealSpansAreMerged(t *testing.T) {
	var m hostMonitor
	tick := func(i int, stolen, all uint64) {
		m.recordCPU(cpuStats{2, 10, 100, 1}, cpuStats{2, 10 + stolen, 100 + all, 1}, time.Duration(i)*stolenTick,
			time.Duration(i+1)*stolenTick)
	}
	for i, stolen := range []uint64{5, 4, 0, 20, 0} {
		tick(i, stolen, 20)
	}
	tick(5, 0, 0)
	tick(8, 2, 2) // too few ticks, as with a clock that is not real
	spans, part := m.steal()
	want := []Span{{0, stolenTick}, {3 * stolenTick, 4 * stolenTick}}
	if !slices.Equal(spans, want) || part != 31/102. {
		t.Errorf("steal spans %v, %v in all, want %v, %v", spans, part, want, 31/102.)
	}
	tick(6, 5, 20)
	tick(7, 5, 20)
	if spans, _ := m.steal(); len(spans) != 3 || spans[2] != (Span{6 * stolenTick, 8 * stolenTick}) {
		t.Errorf("steal spans %v, want the last two in one", spans)
	}
}

func TestReadCPUStats(t *testing.T) {
	path := filepath.Join(t.TempDir(), "stat")
	for text, want := range map[string]cpuStats{
		"cpu  1 2 3 4 5 6 7 8 9 10\ncpu0 1\ncpu1 1\nintr 1\n": {count: 2, stolen: 8, all: 36},
		"cpu  1 2 3 4 5 6 7\n":                                {}, // an old kernel
		"cpu0 1 2 3 4 5 6 7 8\n":                              {},
		"cpu  1 2 3 4 5 6 7 x\n":                              {},
		"":                                                    {},
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := readCPUStats(path)
		if (err == nil) != (want != cpuStats{}) || err == nil && got != want {
			t.Errorf("%q: %+v, %v, want %+v", text, got, err, want)
		}
	}
	if _, err := readCPUStats(filepath.Join(t.TempDir(), "nothing")); err == nil {
		t.Error("no error for a missing file")
	}
}

func TestLongRunQueueCountsAsOverload(t *testing.T) {
	for runnable, want := range map[string]string{"3": "", "12": "on average 6.0 threads were runnable per CPU"} {
		path := filepath.Join(t.TempDir(), "stat")
		if err := os.WriteFile(path,
			[]byte("cpu  1 0 0 0 0 0 0 0\ncpu0 1\ncpu1 0\nprocs_running "+runnable+"\nprocs_blocked 0\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		p, err := readCPUStats(path)
		if err != nil {
			t.Fatal(err)
		}
		var m hostMonitor
		m.recordCPU(p, p, 0, stolenTick)
		if got := (&History{Crowded: m.meanRunnable()}).overload(); got != want {
			t.Errorf("%s runnable threads on 2 CPUs: %q, want %q", runnable, got, want)
		}
	}
}
