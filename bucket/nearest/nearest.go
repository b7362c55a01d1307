// Package nearest finds the known word that is most similar to a misspelled one.
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
package nearest

import "strings"

// maxWordBytes bounds the quadratic work. A longer word is unlikely to be a typo.
const maxWordBytes = 64

// To returns the first known word closest to word, within one edit or n/part edits, where n is the
// longer length. Failing that, it accepts a unique prefix of two or more letters, or returns "". It
// ignores case and is meant for ASCII.
func To(word string, known []string, part int) string {
	if word == "" || len(word) > maxWordBytes {
		return ""
	}
	word = strings.ToLower(word)
	best, least, begins, begun := "", maxWordBytes, "", 0
	for _, k := range known {
		lower := strings.ToLower(k)
		if d := Distance(word, lower); d < least && d < len(word) && d <= max(1, max(len(word), len(k))/part) {
			best, least = k, d
		}
		if len(word) > 1 && strings.HasPrefix(lower, word) {
			begins, begun = k, begun+1
		}
	}
	if best == "" && begun == 1 {
		return begins
	}
	return best
}

// Distance returns the optimal string alignment distance: the byte insertions, deletions,
// substitutions and adjacent swaps that turn a into b. It takes len(a) * len(b) steps.
func Distance(a, b string) int {
	before, last, row := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		before, last, row = last, row, before
		row[0] = i + 1
		for j := range len(b) {
			same := 1
			if a[i] == b[j] {
				same = 0
			}
			row[j+1] = min(last[j]+same, last[j+1]+1, row[j]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				row[j+1] = min(row[j+1], before[j-1]+1)
			}
		}
	}
	return row[len(b)]
}
