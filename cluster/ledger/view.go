package ledger

import (
	"iter"
	"strings"
)

// A View is the content of a Map at one moment. It is immutable. Two views are equal only if their content is. Its methods
// also return entries that are removed or have ended, as long as the Map keeps them. Get, From and Scan allocate nothing: the
// strings of an entry share their memory with some neighbours, so a caller that keeps many of them should clone them.
type View struct{ content *content }

// content is the content of a View that is not empty.
type content struct {
	root *node
	tally
}

// A tally counts what the bounds of the ledger apply to.
type tally struct {
	records int // of the history; the other fields leave them out
	entries int
	live    int // entries in the state Live, whether they have ended or not
	bytes   int // of keys and values
}

// add counts e the given number of times, which is 1 or -1.
func (t *tally) add(e *Entry, times int) {
	if strings.HasPrefix(e.Key, historyPrefix) {
		t.records += times
		return
	}
	t.entries += times
	t.bytes += times * (len(e.Key) + len(e.Value))
	if e.State == Live {
		t.live += times
	}
}

func (v View) tally() tally {
	if v.content == nil {
		return tally{}
	}
	return v.content.tally
}

// edited returns v after the edits, which are sorted by key.
func (v View) edited(edits []edit) View {
	if len(edits) == 0 {
		return v
	}
	next := content{root: &node{}, tally: v.tally()}
	for i := range edits {
		if old, has := v.Get(edits[i].Key); has {
			next.add(&old, -1)
		}
		if !edits[i].drops {
			next.add(&edits[i].Entry, 1)
		}
	}
	if v.content != nil {
		next.root = v.content.root
	}
	if next.root = rootOf(next.root.edited(edits)); next.root == nil {
		return View{}
	}
	return View{&next}
}

// IsEmpty reports whether v has neither entries nor a history.
func (v View) IsEmpty() bool { return v.content == nil }

// Len returns the number of entries, including those that are removed or have ended, and excluding the history.
func (v View) Len() int { return v.tally().entries }

// Get returns the entry of key.
func (v View) Get(key string) (_ Entry, ok bool) {
	if v.content == nil {
		return Entry{}, false
	}
	n := v.content.root
	for n.children != nil {
		n = n.children[n.childFor(key)]
	}
	if i := n.search(key); i < n.count && n.key(i) == key {
		return n.entry(i), true
	}
	return Entry{}, false
}

// From returns the entries whose keys are not less than key, in the order of their keys.
func (v View) From(key string) iter.Seq[Entry] {
	return func(yield func(Entry) bool) { v.ascend(key, "", yield) }
}

// Scan returns the entries whose keys begin with prefix, in the order of their keys.
func (v View) Scan(prefix string) iter.Seq[Entry] {
	return func(yield func(Entry) bool) { v.ascend(prefix, prefix, yield) }
}

func (v View) ascend(from, prefix string, yield func(Entry) bool) {
	if v.content != nil {
		v.content.root.ascend(from, prefix, yield)
	}
}

// A Span summarizes the entries and records in a range of keys. Two nodes compare spans to find where their copies differ.
type Span struct {
	From, To string // To is the first key after the range, or "" if the range has no end
	Count    int
	Digest   uint64 // the sum of the hashes of the entries; the same in all releases
}

// Span returns the span from one key up to another. Span("", "") is all of v. It takes microseconds, whatever the range.
func (v View) Span(from, to string) Span {
	s := Span{From: from, To: to}
	if v.content == nil || to != "" && to <= from {
		return s
	}
	root := v.content.root
	s.Count, s.Digest = root.count, root.digest
	if to != "" {
		s.Count, s.Digest = root.before(to)
	}
	count, digest := root.before(from)
	s.Count, s.Digest = s.Count-count, s.Digest-digest
	return s
}

// Split divides the range from one key up to another into at most the given number of spans, with about equal counts.
func (v View) Split(from, to string, parts int) (spans []Span) {
	count := v.Span(from, to).Count
	if parts = min(parts, count); parts > 1 {
		first, _ := v.content.root.before(from)
		for i := 1; i < parts; i++ {
			next := v.content.root.keyAt(first + i*count/parts)
			spans, from = append(spans, v.Span(from, next)), next
		}
	}
	return append(spans, v.Span(from, to))
}
