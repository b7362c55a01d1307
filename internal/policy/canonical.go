package policy

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
)

// A canonicalForm holds a policy's entries as sorted lines, for hashing. A line is an entry's path
// plus a suffix. Suffixes are interned because they repeat often.
type canonicalForm struct {
	entries  []canonicalEntry
	suffixes []string
	index    map[string]uint32 // into suffixes
}

type canonicalEntry struct {
	path     string
	suffixes []uint32 // indexes into canonicalForm.suffixes, sorted by text
}

// add records an entry's lines, which must start with path.
func (c *canonicalForm) add(path string, lines []string) {
	slices.Sort(lines)
	all := make([]uint32, len(lines))
	for i, line := range lines {
		end := line[len(path):]
		at, ok := c.index[end]
		if !ok {
			if c.index == nil {
				c.index = map[string]uint32{}
			}
			at = uint32(len(c.suffixes))
			end = strings.Clone(end)
			c.suffixes, c.index[end] = append(c.suffixes, end), at
		}
		all[i] = at
	}
	c.entries = append(c.entries, canonicalEntry{path, all})
}

// hash hashes the stored lines and others, sorted and joined by newlines.
func (c *canonicalForm) hash(others []string) uint64 {
	all := slices.Clone(c.entries)
	for _, line := range others {
		all = append(all, canonicalEntry{path: line})
	}
	slices.SortFunc(all, func(a, b canonicalEntry) int { return cmp.Compare(a.path, b.path) })
	h, between := xxhash.New(), ""
	write := func(texts ...string) {
		for _, text := range texts {
			_, _ = h.WriteString(text) // never fails
		}
		between = "\n"
	}
	for _, e := range all {
		if e.suffixes == nil {
			write(between, e.path)
		}
		for _, at := range e.suffixes {
			write(between, e.path, c.suffixes[at])
		}
	}
	return h.Sum64()
}
