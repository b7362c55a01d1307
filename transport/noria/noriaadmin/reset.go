package noriaadmin

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/noria"
)

const (
	maxResetRequest = 64 << 10 // bytes
	lookupWait      = time.Second
	resetWait       = 10 * time.Second
)

// A change and a changeResult have the JSON of their namesakes in package callers, which would link CEL.
type (
	change struct {
		Action string            `json:"action"`
		Limit  string            `json:"limit"`
		For    map[string]string `json:"for"`
		Why    string            `json:"why"`
	}
	changeResult struct {
		ledger.Receipt
		Warnings []string        `json:"warnings,omitempty"`
		Changes  []ledger.Record `json:"changes"`
	}
)

// bucketKey returns the key of the bucket that c resets. Without a selector, Limit is that key, as for an unnamed limiter.
func (c change) bucketKey() (key string, ok bool) {
	if c.Action != "reset" || c.Limit == "" {
		return "", false
	}
	if len(c.For) == 0 {
		return c.Limit, true
	}
	key, ok = c.For["key"]
	return limiter.Key(c.Limit, key), ok && len(c.For) == 1
}

// A resetter serves "noria limits reset" for limits that are defined in code.
type resetter struct {
	fleet *noria.Fleet
	log   *slog.Logger
}

// ServeHTTP implements http.Handler.
func (s resetter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var q struct{ Changes []change }
	key, ok := "", false
	if json.NewDecoder(http.MaxBytesReader(w, r.Body, maxResetRequest)).Decode(&q) == nil && len(q.Changes) == 1 {
		key, ok = q.Changes[0].bucketKey()
	}
	if !ok {
		problem.BadRequest(`An embedded node accepts one reset per request, and no other changes: run "noria limits reset NAME --for key=KEY"`).Write(w, r)
		return
	}
	result, err := s.reset(r.Context(), key, q.Changes[0])
	if err != nil {
		problem.Of(err).Write(w, r)
		return
	}
	s.log.InfoContext(r.Context(), "a bucket was reset through the admin API", "peer", r.RemoteAddr, "why", q.Changes[0].Why)
	writeJSON(w, result)
}

// reset refills the bucket of key. It warns if the bucket was unused, because a misspelled name would otherwise look like a success.
func (s resetter) reset(ctx context.Context, key string, c change) (result changeResult, _ error) {
	lookup, stop := context.WithTimeout(ctx, lookupWait)
	defer stop()
	reports, err := s.fleet.Node().Reports(lookup, func(ring.Member) cluster.Question { return cluster.Question{Key: key} })
	if err != nil {
		result.Warnings = []string{"the reset may apply only to this process: " + err.Error()}
	}
	record := ledger.Record{At: time.Now().UTC(), Who: "admin", Why: c.Why, Action: c.Action, Limit: c.Limit, After: "full"}
	if len(c.For) > 0 {
		record.For = "key=" + c.For["key"]
	}
	for i := range reports {
		switch k := reports[i].Key; {
		case k == nil:
			result.Missing = append(result.Missing, string(reports[i].Node))
		case k.Bucket != nil:
			record.Before = fmt.Sprintf("%d of %d left", k.Bucket.Level, k.Bucket.Burst)
		case k.Holds:
			record.Before = "full"
			result.Warnings = []string{fmt.Sprintf("bucket %q had no usage: check the limit's name and --for key=KEY", key)}
		}
	}
	result.Members, result.Changes = max(1, len(reports)), []ledger.Record{record}
	ctx, cancel := context.WithTimeout(ctx, resetWait)
	defer cancel()
	return result, s.fleet.Reset(ctx, key)
}
