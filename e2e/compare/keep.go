package main

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"time"
)

// later is the record of a later run that measured some services again. The other services keep their earlier results.
type later struct {
	Date   time.Time `json:"date"`
	Only   string    `json:"only"` // text that the names of the measured services contain
	Rounds int       `json:"rounds"`
	Redis  string    `json:"redis_version,omitempty"`
}

// readResults reads the JSON file of an earlier run.
func readResults(path string) (*results, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	rs := &results{}
	if err := json.Unmarshal(text, rs); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return rs, nil
}

// replace overwrites results in rs with those of a later run. The last argument is that run's value of the flag -only.
func (rs *results) replace(run *results, only string) {
	rs.Later = slices.DeleteFunc(rs.Later, func(l later) bool { return l.Only == only })
	rs.Later = append(rs.Later, later{run.Machine.Date, only, run.Rounds, run.Redis})
	// A service that fails in the later run must not keep its earlier figures under the later date.
	rs.Remotes = slices.DeleteFunc(rs.Remotes, func(r *remote) bool { return selects(only, r.Who) })
	rs.Skipped = slices.DeleteFunc(rs.Skipped, func(why string) bool { return selects(only, why) })
	rs.Remotes = replaceEach(rs.Remotes, run.Remotes, func(a, b *remote) bool { return a.remoteCase == b.remoteCase })
	rs.Skipped = replaceEach(rs.Skipped, run.Skipped, func(a, b string) bool { return a == b })
}

// replaceEach merges the second slice into the first and returns the result. Each new element replaces the old one that the
// function same matches it with, or is appended if there is no match.
func replaceEach[T any](old, fresh []T, same func(a, b T) bool) []T {
	for _, f := range fresh {
		if i := slices.IndexFunc(old, func(o T) bool { return same(o, f) }); i >= 0 {
			old[i] = f
		} else {
			old = append(old, f)
		}
	}
	return old
}
