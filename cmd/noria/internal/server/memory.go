package server

import (
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/noriahq/noria/cluster"
)

// The default of --max-keys follows from these. docs/tasks/sizing.md explains them.
const (
	baseMemory  = 32 << 20 // bytes that a node needs without keys
	bytesPerKey = 500      // a bucket and up to two replicas, with room for garbage
	fewestKeys  = 10_000
	mostKeys    = 10_000_000 // the default of cluster.Config.MaxKeys
)

// boundKeys lowers c's default MaxKeys to what fits in memory bytes.
func boundKeys(c *cluster.Config, memory int64) {
	fit := max((memory-baseMemory)/bytesPerKey, fewestKeys)
	if fit >= mostKeys {
		return
	}
	c.MaxKeys, c.KeepQuotas = int(fit), true
	c.Logger.Info("the memory limit bounds the number of keys", "node", c.Name, "max_keys", fit,
		"help", "to store more, raise GOMEMLIMIT and the container's limit, or set --max-keys")
}

// usableMemory returns the bytes that the process may keep in use, given GOMEMLIMIT and the root
// file system. math.MaxInt64 means unlimited.
func usableMemory(goLimit int64, root fs.FS) int64 {
	limit := cgroupLimit(root)
	if goLimit <= limit {
		return goLimit
	}
	return limit / 2 // the collector is unaware of this limit, and lets the heap double
}

// cgroupLimit returns the lowest memory limit of the process's cgroup and its ancestors, or
// math.MaxInt64. A container may see its own cgroup as the root, where the search ends.
func cgroupLimit(root fs.FS) int64 {
	least := int64(math.MaxInt64)
	groups, _ := fs.ReadFile(root, "proc/self/cgroup") // only Linux has it
	for line := range strings.Lines(string(groups)) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(rest, ":")
		mount, file := "sys/fs/cgroup", "memory.max"
		if slices.Contains(strings.Split(controllers, ","), "memory") { // version 1
			mount, file = "sys/fs/cgroup/memory", "memory.limit_in_bytes"
		} else if controllers != "" {
			continue
		}
		for dir := path.Join(mount, path.Join("/", group)); strings.HasPrefix(dir, mount); dir = path.Dir(dir) {
			text, _ := fs.ReadFile(root, path.Join(dir, file)) // without a limit, it is missing or says max
			if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil {
				least = min(least, n)
			}
		}
	}
	return least
}
