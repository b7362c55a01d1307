package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
)

// A new node needs time to become idle and to release memory.
const (
	idleSettle  = 30 * time.Second
	idleMeasure = 30 * time.Second
)

// BenchmarkIdle measures an idle node's CPU, wakeups and memory. It takes a minute per cluster size.
//
//	go test ./e2e -run xxx -bench Idle -benchtime 1x
func BenchmarkIdle(b *testing.B) {
	if _, err := os.Stat("/proc/self/smaps_rollup"); err != nil {
		b.Skip("this system has no /proc/PID/smaps_rollup")
	}
	for _, size := range []int{1, 3} {
		b.Run(fmt.Sprintf("nodes=%d", size), func(b *testing.B) {
			fleet := harness.Start(b, size, harness.Options{})
			time.Sleep(idleSettle)
			for b.Loop() {
				var before, after resourceUsage
				for _, n := range fleet.Alive() {
					before.add(b, n.Pid())
				}
				time.Sleep(idleMeasure)
				for _, n := range fleet.Alive() {
					after.add(b, n.Pid())
				}
				each := float64(size) * idleMeasure.Seconds()
				b.ReportMetric(100*(after.busy-before.busy).Seconds()/each, "%cpu/node")
				b.ReportMetric(float64(after.wakes-before.wakes)/each, "wakes/s/node")
				b.ReportMetric(float64(after.resident)/float64(size)/1e6, "MB/node")
				b.ReportMetric(float64(after.private)/float64(size)/1e6, "private-MB/node")
			}
			b.ReportMetric(0, "ns/op")
		})
	}
}

type resourceUsage struct {
	busy     time.Duration // CPU time
	wakes    int           // voluntary context switches
	resident int           // bytes, including shared pages
	private  int           // bytes
}

func (u *resourceUsage) add(b *testing.B, pid int) {
	b.Helper()
	root := filepath.Join("/proc", strconv.Itoa(pid))
	threads, err := filepath.Glob(filepath.Join(root, "task", "*"))
	if err != nil || len(threads) == 0 {
		b.Fatalf("process %d has no threads: %v", pid, err)
	}
	for _, thread := range threads {
		ns, _, _ := strings.Cut(string(readProc(b, thread, "schedstat")), " ")
		u.busy += time.Duration(parseNumber(b, ns))
		u.wakes += procField(b, thread, "status", "voluntary_ctxt_switches")
	}
	u.resident += procField(b, root, "smaps_rollup", "Rss") << 10
	u.private += procField(b, root, "smaps_rollup", "Anonymous") << 10
}

// procField returns the number after name in a file of lines such as "Rss:  42 kB".
func procField(b *testing.B, dir, file, name string) int {
	b.Helper()
	for line := range bytes.Lines(readProc(b, dir, file)) {
		if key, value, _ := strings.Cut(string(line), ":"); key == name {
			return parseNumber(b, strings.Fields(value)[0])
		}
	}
	b.Fatalf("%s has no %s", filepath.Join(dir, file), name)
	return 0
}

func readProc(b *testing.B, dir, file string) []byte {
	b.Helper()
	data, err := os.ReadFile(filepath.Join(dir, file))
	if err != nil {
		b.Fatal(err)
	}
	return data
}

func parseNumber(b *testing.B, text string) int {
	b.Helper()
	n, err := strconv.Atoi(text)
	if err != nil {
		b.Fatal(err)
	}
	return n
}
