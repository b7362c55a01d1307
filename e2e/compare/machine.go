package main

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
)

func describeMachine() string {
	return fmt.Sprintf("%s, %d cores, %s", cpuModel(), runtime.GOMAXPROCS(0), runtime.Version())
}

// cpuModel falls back to the architecture.
func cpuModel() string {
	info, err := os.ReadFile("/proc/cpuinfo")
	if err != nil {
		return runtime.GOARCH
	}
	for line := range strings.Lines(string(info)) {
		if name, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(name) == "model name" {
			return strings.TrimSpace(value)
		}
	}
	return runtime.GOARCH
}

// ticks are total CPU times since boot.
type ticks struct {
	all    float64
	stolen float64 // CPU steal
}

// readTicks returns the present ticks, or zero on other systems than Linux.
func readTicks() ticks {
	stat, _ := os.ReadFile("/proc/stat")
	return parseTicks(string(stat))
}

// parseTicks reads the first line of /proc/stat. Its eighth number is the stolen time, and later
// ones are parts of earlier ones.
func parseTicks(stat string) (t ticks) {
	line, _, _ := strings.Cut(stat, "\n")
	fields := strings.Fields(line)
	if len(fields) < 9 {
		return ticks{}
	}
	for _, field := range fields[1:9] {
		t.stolen, _ = strconv.ParseFloat(field, 64)
		t.all += t.stolen
	}
	return t
}

// stolenSince returns the CPU steal since earlier, in percent.
func (t ticks) stolenSince(earlier ticks) float64 {
	return 100 * (t.stolen - earlier.stolen) / max(t.all-earlier.all, 1)
}
