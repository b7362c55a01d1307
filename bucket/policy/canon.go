package policy

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
)

// A canon is the canonical form of a policy's entries. It consists of sorted lines, each of which begins with the path
// of its entry. The texts after these paths repeat often in large policies, so a canon stores each text once.
type canon struct {
	entries []sealed
	ends    []string          // texts of lines after the path of their entry
	known   map[string]uint32 // indices of ends
}

// sealed has the lines of one entry.
type sealed struct {
	path string
	ends []uint32 // indices in canon.ends, sorted by their texts
}

// add adds the lines of the entry at path. Each line begins with path.
func (c *canon) add(path string, lines []string) {
	slices.Sort(lines)
	all := make([]uint32, len(lines))
	for i, line := range lines {
		end := line[len(path):]
		at, ok := c.known[end]
		if !ok {
			if c.known == nil {
				c.known = map[string]uint32{}
			}
			at = uint32(len(c.ends))
			end = strings.Clone(end)
			c.ends, c.known[end] = append(c.ends, end), at
		}
		all[i] = at
	}
	c.entries = append(c.entries, sealed{path, all})
}

// hash returns the hash of all lines, sorted and joined by line feeds. The argument has additional lines that belong to
// no entry.
func (c *canon) hash(others []string) uint64 {
	all := slices.Clone(c.entries)
	for _, line := range others {
		all = append(all, sealed{path: line})
	}
	slices.SortFunc(all, func(a, b sealed) int { return cmp.Compare(a.path, b.path) })
	h, between := xxhash.New(), ""
	write := func(texts ...string) {
		for _, text := range texts {
			_, _ = h.WriteString(text) // a Digest returns no errors
		}
		between = "\n"
	}
	for _, e := range all {
		if e.ends == nil {
			write(between, e.path)
		}
		for _, at := range e.ends {
			write(between, e.path, c.ends[at])
		}
	}
	return h.Sum64()
}
