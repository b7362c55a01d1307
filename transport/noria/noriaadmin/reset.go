package noriaadmin

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/internal/problem"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/noria"
)

const (
	maxResetRequest = 64 << 10 // bytes
	lookupWait      = time.Second
	resetWait       = 10 * time.Second
)

// change and changeResult mirror the JSON of package callers, which would link CEL. They borrow
// types from package ledger (the replicated settings) only for that format.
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

// parts returns the values of key, or of key.1, key.2 and so on. ok is false if c is not a reset
// with such a selector, or none.
func (c change) parts() (values []string, ok bool) {
	if key, isWhole := c.For["key"]; isWhole {
		values = []string{key}
	} else {
		for i := range len(c.For) {
			if value, has := c.For["key."+strconv.Itoa(i+1)]; has {
				values = append(values, value)
			}
		}
	}
	return values, c.Action == "reset" && c.Limit != "" && len(values) == len(c.For)
}

// bucketKeys returns the keys of the buckets that c may mean: with its values as they are, and as
// ByIP and ByHashedHeader turn them into keys. Without a selector, Limit is the key, as for an
// unnamed limiter.
func (c change) bucketKeys(values []string) []string {
	if len(values) == 0 {
		return []string{c.Limit}
	}
	clients := slices.Clone(values)
	for i, value := range values {
		if a, err := netip.ParseAddr(value); err == nil {
			clients[i] = keyparts.ClientAddress(a, 0).String()
		}
	}
	keys := []string{limiter.Key(values...), limiter.Key(clients...)}
	if _, isWhole := c.For["key"]; isWhole {
		keys = []string{values[0], clients[0], middleware.HashValue(values[0])}
	}
	for i, key := range keys {
		keys[i] = limiter.Key(c.Limit, key)
	}
	return slices.Compact(keys)
}

// A resetter serves "noria limits reset" for limits that are defined in code.
type resetter struct {
	fleet *noria.Fleet
	log   *slog.Logger
}

// ServeHTTP implements http.Handler.
func (s resetter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var q struct{ Changes []change }
	var values []string
	ok := false
	if json.NewDecoder(http.MaxBytesReader(w, r.Body, maxResetRequest)).Decode(&q) == nil && len(q.Changes) == 1 {
		values, ok = q.Changes[0].parts()
	}
	if !ok {
		problem.BadRequest(`An embedded node accepts one reset per request, and no other changes: run "noria limits reset NAME --for key=KEY", `+
			`or "--for key.1=PART --for key.2=PART" for a key from limiter.Key`).Write(w, r)
		return
	}
	result, err := s.resetAny(r.Context(), q.Changes[0], values)
	if err != nil {
		problem.Of(err).Write(w, r)
		return
	}
	if len(result.Changes) > 0 {
		s.log.InfoContext(r.Context(), "bucket reset through the admin API", "peer", r.RemoteAddr, "why", q.Changes[0].Why)
	}
	writeJSON(w, result)
}

// resetAny resets the buckets that c may mean. If none had usage it warns, or a misspelled name
// would look like a success.
func (s resetter) resetAny(ctx context.Context, c change, values []string) (result changeResult, _ error) {
	keys := c.bucketKeys(values)
	for _, key := range keys {
		one, err := s.reset(ctx, key, c)
		if err != nil {
			return one, err
		}
		if len(result.Changes) == 0 {
			result = one
		}
	}
	if len(result.Changes) > 0 {
		return result, nil
	}
	result.Warnings = append(result.Warnings,
		fmt.Sprintf("bucket %q had no usage, so nothing was reset: check the limit's name, and pass --for key=KEY, "+
			"or --for key.1=PART --for key.2=PART for a key from limiter.Key", keys[0]))
	return result, nil
}

// reset refills the bucket of key. The result has no change if the holder reports that the bucket was unused.
func (s resetter) reset(ctx context.Context, key string, c change) (result changeResult, _ error) {
	lookup, stop := context.WithTimeout(ctx, lookupWait)
	defer stop()
	reports, err := s.fleet.Node().Reports(lookup, func(ring.Member) cluster.ReportQuery { return cluster.ReportQuery{Key: key} })
	if err != nil {
		result.Warnings = []string{"the reset may apply only to this process: " + err.Error()}
	}
	record := ledger.Record{At: time.Now().UTC(), Who: "admin", Why: c.Why, Action: c.Action, Limit: c.Limit, After: "full"}
	for _, name := range slices.Sorted(maps.Keys(c.For)) {
		record.For = strings.TrimLeft(record.For+" "+name+"="+c.For[name], " ")
	}
	isUnused := false
	for i := range reports {
		switch k := reports[i].Key; {
		case k == nil:
			result.Missing = append(result.Missing, string(reports[i].Node))
		case k.Bucket != nil:
			record.Before = fmt.Sprintf("%d of %d left", k.Bucket.Level, k.Bucket.Burst)
		case k.Holds:
			isUnused = true
		}
	}
	result.Members, result.Changes = max(1, len(reports)), []ledger.Record{}
	if !isUnused {
		result.Changes = append(result.Changes, record)
	}
	ctx, cancel := context.WithTimeout(ctx, resetWait)
	defer cancel()
	return result, s.fleet.Reset(ctx, key)
}
