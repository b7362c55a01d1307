// Package reconcile finds and fetches the entries of another node's ledger that a node lacks. It does no I/O.
//
// The asker sends summaries of ranges of keys. Where the other node has the same, it answers nothing. Where it has few entries,
// or the asker has almost none, it answers with its entries. Otherwise it answers with summaries of smaller ranges, and the asker
// goes on with those that differ. One different entry among 300,000 costs six round trips and a few kilobytes. The asked node keeps
// no state between them.
package reconcile

import (
	"errors"
	"slices"

	"github.com/noriahq/noria/cluster/ledger"
)

const (
	splitInto = 8  // parts of a range that differs
	fewest    = 16 // a range with at most so many entries is sent, not split
)

// Answer returns the answer to an ask with the given spans.
func Answer(v ledger.View, theirs []ledger.Span) Message {
	var m Message
	for size := 0; m.Done < len(theirs) && size < batchBytes; m.Done++ {
		s := theirs[m.Done]
		switch own := v.Span(s.From, s.To); {
		case own == s:
		case own.Count <= fewest || s.Count < own.Count/splitInto:
			size = m.addEntries(v, own, size)
		default:
			for _, part := range v.Split(s.From, s.To, splitInto) {
				m.Spans, size = append(m.Spans, part), size+spanSize(&part)
			}
		}
	}
	return m
}

// addEntries adds the entries of s to m, and the span of those that do not fit. It takes and returns the size of m.
func (m *Message) addEntries(v ledger.View, s ledger.Span, size int) int {
	for e := range v.From(s.From) {
		if s.To != "" && e.Key >= s.To {
			break
		}
		if size >= batchBytes {
			m.Spans = append(m.Spans, v.Span(e.Key, s.To))
			break
		}
		m.Entries, size = append(m.Entries, e), size+entrySize(&e)
	}
	return size
}

// Pull fetches what another node has and own lacks. The argument theirs is the span of that node's whole copy. The function ask
// sends it a message, merges the entries of the answer into own, and returns the answer. If Pull returns nil, own has all that the
// other node had when it made theirs.
func Pull(own *ledger.Map, theirs ledger.Span, ask func(Message) (Message, error)) error {
	for open := []ledger.Span{theirs}; ; {
		v := own.View()
		open = slices.DeleteFunc(open, func(s ledger.Span) bool { return s.Count == 0 || v.Span(s.From, s.To) == s })
		if len(open) == 0 {
			return nil
		}
		var question Message
		for i, size := 0, 0; i < len(open) && size < batchBytes/8; i++ {
			question.Spans, size = append(question.Spans, v.Span(open[i].From, open[i].To)), size+spanSize(&open[i])
		}
		answer, err := ask(question)
		if err != nil {
			return err
		}
		if answer.Done == 0 || answer.Done > len(question.Spans) {
			return errors.New("ledger response does not match the request")
		}
		open = append(answer.Spans, open[answer.Done:]...) // depth first, which keeps the list short
	}
}
