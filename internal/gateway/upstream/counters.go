package upstream

import (
	"context"
	"errors"
	"iter"
	"net/http"
	"sync/atomic"
)

// Indexes of Counters. Those in between are the first digit of a status.
const (
	classError    = 0
	class5xx      = 5
	classCanceled = 6
)

// Counters counts the attempts at one upstream by status class. It is safe for concurrent use.
type Counters [classCanceled + 1]atomic.Uint64

// add counts an attempt. res is nil if it got no response.
func (c *Counters) add(r *http.Request, res *http.Response) {
	class := classError
	if res != nil {
		class = min(res.StatusCode/100, class5xx)
	} else if errors.Is(r.Context().Err(), context.Canceled) {
		class = classCanceled
	}
	c[class].Add(1)
}

// All yields the classes that have occurred. It always includes failures, so that Prometheus's
// rate() sees the first one.
func (c *Counters) All() iter.Seq2[string, uint64] {
	return func(yield func(string, uint64) bool) {
		for class, name := range [...]string{"error", "1xx", "2xx", "3xx", "4xx", "5xx", "canceled"} {
			if n := c[class].Load(); (n > 0 || class == classError || class == class5xx) && !yield(name, n) {
				return
			}
		}
	}
}
