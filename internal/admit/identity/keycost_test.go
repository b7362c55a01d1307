package identity

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/testkit/cputime"
)

// A keyRing maps API key hashes to callers. A reload reuses the unchanged callers of the previous
// one, which it gets through Config.Before.

func manyKeys(n int) []byte {
	var b bytes.Buffer
	b.WriteString("keys:\n")
	for i := range n {
		fmt.Fprintf(&b, "  - sha256: %x\n    id: user%d\n    tier: free\n", sha256.Sum256(fmt.Append(nil, i)), i)
	}
	return b.Bytes()
}

// allocated returns the number of bytes that f allocates.
func allocated(f func()) int {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc)
}

// Parsing allocates at most 300 bytes per key, or 100 if unchanged, far less than the YAML library.
func TestKeyFileMemory(t *testing.T) {
	const n = 10_000
	text := manyKeys(n)
	var before keyRing
	read := func() {
		var err error
		if before, err = parseKeys("keys.yaml", text, before); err != nil || len(before) != n {
			t.Fatalf("%d keys, %v, want %d", len(before), err, n)
		}
	}
	if got := allocated(read) / n; got > 300 {
		t.Errorf("%d bytes for each key", got)
	}
	kept := before
	if got := allocated(read) / n; got > 100 {
		t.Errorf("%d bytes for each key that was there before", got)
	}
	for digest, owner := range before {
		if kept[digest].caller != owner.caller {
			t.Fatalf("%x has a new caller with the same content", digest)
		}
	}
	if got := allocated(func() { _, _ = parseWhole(manyKeys(100)) }) / 100; got < 3000 {
		t.Errorf("the library takes %d bytes for each key: reading the list in pieces may be unnecessary", got)
	}
}

func TestReloadReusesCallers(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys.yaml")
	if err := os.WriteFile(path, manyKeys(1), 0o600); err != nil {
		t.Fatal(err)
	}
	c := Config{Identities: policy.Identities{Keys: &policy.Keys{File: path}}}
	digest := sha256.Sum256([]byte("0"))
	var callers [2]*policy.Caller
	for i := range callers {
		f, err := New(c)
		if err != nil {
			t.Fatal(err)
		}
		callers[i], _ = f.keys.owner(&digest)
		c.Before = f
	}
	if callers[0] == nil || callers[0] != callers[1] {
		t.Errorf("the callers are %+v and %+v, want one", callers[0], callers[1])
	}
}

// BenchmarkKeyFile checks that the per-key cost does not grow with file size.
func BenchmarkKeyFile(b *testing.B) {
	var small [2]float64
	for _, n := range []int{10_000, 100_000} {
		text := manyKeys(n)
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			began, bytes := cputime.Used(), allocated(func() {
				for range b.N {
					if _, err := parseKeys("keys.yaml", text, nil); err != nil {
						b.Fatal(err)
					}
				}
			})
			keys := float64(b.N * n)
			cost := [2]float64{float64(bytes) / keys, float64(cputime.Used()-began) / keys}
			b.ReportMetric(cost[0], "B/key")
			b.ReportMetric(cost[1], "cpu-ns/key")
			if n == 10_000 {
				small = cost
				return
			}
			b.ReportMetric(cost[0]/small[0], "B-ratio")
			b.ReportMetric(cost[1]/small[1], "cpu-ratio")
		})
	}
}
