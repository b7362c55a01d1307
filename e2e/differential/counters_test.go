package differential

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/chaos/launch"
)

// counters are the values of a node's counters and its histograms' sample counts, by name and labels.
type counters map[string]string

// parseCounters reads the Prometheus text format.
func parseCounters(text string) counters {
	c := counters{}
	var counted string // the name of the current family's counter, if it has one
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if strings.HasPrefix(line, "# TYPE ") {
			counted = map[string]string{"counter": words[2], "histogram": words[2] + "_count"}[words[3]]
		} else if len(words) > 1 && nameOf(words[0]) == counted {
			c[strings.Join(words[:len(words)-1], " ")] = words[len(words)-1]
		}
	}
	return c
}

func nameOf(series string) string {
	name, _, _ := strings.Cut(series, "{")
	return name
}

func (s *server) counters() counters {
	status, text, err := harness.Get(s.t.Context(), s.node.Addr.Admin, "/metrics")
	c := parseCounters(strings.ReplaceAll(text, strings.TrimPrefix(s.upstream, "http://127.0.0.1")+`"`, `"`)) // its port is random
	if err != nil || status != http.StatusOK || len(c) == 0 {
		s.t.Fatalf("read the metrics: status %d, %d counters, %v", status, len(c), err)
	}
	return c
}

// awaitEqualCounters returns the differences that last. A node counts a request after it has responded.
func (p pair) awaitEqualCounters(ctx context.Context) (differences []string) {
	ctx, cancel := context.WithTimeout(ctx, harness.Hang)
	defer cancel()
	_ = launch.Poll(ctx, 100*time.Millisecond, func() error { // differences has the result
		if differences = counterDifferences(p.released.counters(), p.current.counters()); len(differences) > 0 {
			return errors.New("the counters differ")
		}
		return nil
	})
	return differences
}

// dependsOnTime reports whether something other than the compared requests advances a series: the
// runtime, a timer, or polling. Such a series must exist, but may have any value.
func dependsOnTime(series string) bool {
	return strings.HasPrefix(series, "go_") || strings.HasPrefix(series, "process_") ||
		series == "noria_keys_swept_total" || // the sweeper runs on a timer
		series == `noria_config_reloads_total{result="ok"}` || // the file watcher may see a policy before SIGHUP does
		strings.Contains(series, `server="api"`) // the harness polls /v1/status until the node is ready
}

// counterDifferences describes each series that has disappeared or counts differently. A new metric
// is no difference, but a new series of a released one is, once it has counted something.
func counterDifferences(released, current counters) (all []string) {
	names := map[string]bool{}
	for series, want := range released {
		names[nameOf(series)] = true
		if got, ok := current[series]; !ok {
			all = append(all, series+" has disappeared")
		} else if got != want && !dependsOnTime(series) {
			all = append(all, fmt.Sprintf("%s is %s, and %s in the release", series, got, want))
		}
	}
	for series := range current {
		if _, ok := released[series]; !ok && names[nameOf(series)] && current[series] != "0" && !dependsOnTime(series) {
			all = append(all, fmt.Sprintf("%s is %s, and absent in the release", series, current[series]))
		}
	}
	slices.Sort(all)
	return all
}
