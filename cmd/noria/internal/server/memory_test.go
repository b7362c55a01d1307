package server

import (
	"log/slog"
	"math"
	"testing"
	"testing/fstest"

	"github.com/noriahq/noria/cluster"
)

func TestUsableMemory(t *testing.T) {
	const none = math.MaxInt64
	for name, c := range map[string]struct {
		goLimit int64
		groups  string
		limits  map[string]string
		want    int64
	}{
		"no cgroups":        {none, "", nil, none},
		"GOMEMLIMIT":        {900, "0::/\n", map[string]string{"memory.max": "1000\n"}, 900},
		"GOMEMLIMIT above":  {2000, "0::/\n", map[string]string{"memory.max": "1000\n"}, 500},
		"container":         {none, "0::/\n", map[string]string{"memory.max": "1000\n"}, 500},
		"unlimited":         {none, "0::/\n", map[string]string{"memory.max": "max\n"}, none},
		"service":           {none, "0::/a/b\n", map[string]string{"a/b/memory.max": "600\n", "a/memory.max": "800\n"}, 300},
		"slice":             {none, "0::/a/b\n", map[string]string{"a/b/memory.max": "max\n", "a/memory.max": "800\n"}, 400},
		"version 1":         {none, "3:cpu:/a\n2:blkio,memory:/docker/x\n", map[string]string{"memory/memory.limit_in_bytes": "1000\n"}, 500},
		"other controllers": {none, "3:cpu:/a\n0::/\n", map[string]string{"a/memory.max": "800\n"}, none},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.groups)}}
		for file, text := range c.limits {
			root["sys/fs/cgroup/"+file] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := usableMemory(c.goLimit, root); got != c.want {
			t.Errorf("%s: %d bytes, want %d", name, got, c.want)
		}
	}
}

// The figures are those of docs/tasks/sizing.md. 0 is the node's default, which may evict quotas.
func TestKeysFollowMemory(t *testing.T) {
	for memory, want := range map[int64]int{1: 10_000, 900 << 20: 1_820_327, 5 << 30: 0, math.MaxInt64: 0} {
		c := cluster.Config{Logger: slog.New(slog.DiscardHandler)}
		boundKeys(&c, memory)
		if c.MaxKeys != want || c.KeepQuotas != (want > 0) {
			t.Errorf("%d bytes: MaxKeys %d, KeepQuotas %t; want %d keys", memory, c.MaxKeys, c.KeepQuotas, want)
		}
	}
}
