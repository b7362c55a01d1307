package loadgen

import (
	"cmp"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// An Outcome is how one request ended. A request that was allowed or degraded may count as failed too.
type Outcome struct {
	Allowed  bool
	Degraded bool
	Err      string // why the request counts as failed, or ""
}

// A Tally counts outcomes. It can be sent as JSON. It is not safe for concurrent use: workers have their own, which are
// merged.
type Tally struct {
	Requests int64
	Admitted int64
	Degraded int64
	Failed   int64
	Rejected int64  // failed requests that were not admitted
	Failure  string // the first error
	Errors   Kinds
	Latency  Histogram
}

// Count counts an outcome. It records no latency.
func (t *Tally) Count(o Outcome) {
	t.Requests++
	if o.Allowed {
		t.Admitted++
	}
	if o.Degraded {
		t.Degraded++
	}
	if o.Err == "" {
		return
	}
	t.Failed++
	if !o.Allowed {
		t.Rejected++
	}
	t.Failure = cmp.Or(t.Failure, o.Err)
	t.Errors.Add(o.Err, 1)
}

// Merge adds o to t.
func (t *Tally) Merge(o *Tally) {
	t.Requests += o.Requests
	t.Admitted += o.Admitted
	t.Degraded += o.Degraded
	t.Failed += o.Failed
	t.Rejected += o.Rejected
	t.Failure = cmp.Or(t.Failure, o.Failure)
	for kind, n := range o.Errors {
		t.Errors.Add(kind, n)
	}
	t.Latency.Merge(o.Latency.Histogram)
}

// Kinds counts errors by their text. The zero value is ready for use.
type Kinds map[string]int64

// maxKinds is the number of kinds that are counted separately.
const maxKinds = 20

// Add counts n errors of a kind, or of the kind "other" if there are too many kinds.
func (k *Kinds) Add(kind string, n int64) {
	if *k == nil {
		*k = Kinds{}
	}
	if _, known := (*k)[kind]; !known && len(*k) >= maxKinds {
		kind = "other"
	}
	(*k)[kind] += n
}

// A Histogram has latencies in nanoseconds.
type Histogram struct{ *hdrhistogram.Histogram }

// NewHistogram returns a histogram for the given range, with a number of significant digits.
func NewHistogram(shortest, longest time.Duration, digits int) Histogram {
	return Histogram{hdrhistogram.New(int64(shortest), int64(longest), digits)}
}

// Record records a latency. One above the range counts as the longest in the range.
func (h *Histogram) Record(latency time.Duration) {
	_ = h.RecordValue(min(int64(latency), h.HighestTrackableValue())) // the value is in range
}

// MarshalText implements encoding.TextMarshaler.
func (h *Histogram) MarshalText() ([]byte, error) {
	return h.Encode(hdrhistogram.V2CompressedEncodingCookieBase)
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (h *Histogram) UnmarshalText(text []byte) (err error) {
	h.Histogram, err = hdrhistogram.Decode(text)
	return err
}
