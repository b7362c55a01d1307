package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"mime"
	"net/http"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/problem"
	"github.com/noriahq/noria/ring"
)

const (
	maxBodyBytes = 16 << 10
	checkTimeout = 2 * time.Second
)

var (
	errBack        = fmt.Errorf("back: expected 0 to %d", eventsKept)
	errContentType = errors.New("expected Content-Type application/json")
)

type keyRequest struct {
	Key string `json:"key"`

	// Seen is the last decision number that the client has from each member.
	Seen map[ring.Member]uint64 `json:"seen"`
}

// A keyResponse is the cluster's data about a key.
type keyResponse struct {
	Key     string                            `json:"key"`
	Shown   string                            `json:"shown"`           // human-readable Key
	Names   []string                          `json:"names,omitempty"` // values in Key that may name a caller
	At      time.Time                         `json:"at"`
	Place   cluster.Place                     `json:"place"`
	Members map[ring.Member]cluster.KeyReport `json:"members"`
	Silent  []ring.Member                     `json:"silent"` // members without a report

	// SpendingUnknown reports that no member decides on the key, or that its holder lacks earlier spend.
	SpendingUnknown bool `json:"spending_unknown,omitempty"`
}

// A checkRequest is a test check.
type checkRequest struct {
	Key   string      `json:"key"`
	Limit string      `json:"limit"`
	Cost  json.Number `json:"cost"` // a number, or a string with one
}

type checkResponse struct {
	Allowed   bool          `json:"allowed"`
	Banned    bool          `json:"banned,omitempty"`
	Limit     string        `json:"limit"`
	Cost      int64         `json:"cost"`
	Remaining int64         `json:"remaining"`
	Retry     time.Duration `json:"retry_ns"`
	Reset     time.Duration `json:"reset_ns"`
	Node      string        `json:"node"`
	Source    string        `json:"source"`
	Degraded  bool          `json:"degraded"`
	Took      time.Duration `json:"took_ns"`
}

// adminsOnly rejects non-admin and cross-site requests.
func (c *Console) adminsOnly(f func(http.ResponseWriter, *http.Request)) http.HandlerFunc {
	guard := http.NewCrossOriginProtection()
	return func(w http.ResponseWriter, r *http.Request) {
		if err := guard.Check(r); err != nil {
			writeProblem(w, r, http.StatusForbidden, err.Error())
			return
		}
		if !c.config.Admin(r) {
			writeProblem(w, r, http.StatusForbidden, "only admins can view keys: send an admin token")
			return
		}
		if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
			writeProblem(w, r, http.StatusUnsupportedMediaType, errContentType.Error())
			return
		}
		r.Body = http.MaxBytesReader(w, r.Body, maxBodyBytes)
		f(w, r)
	}
}

// readRequest decodes the body. On failure it responds and returns false.
func readRequest(w http.ResponseWriter, r *http.Request, to any) bool {
	d := json.NewDecoder(r.Body)
	d.DisallowUnknownFields()
	if err := d.Decode(to); err != nil {
		writeProblem(w, r, http.StatusBadRequest, "invalid JSON request: "+err.Error())
		return false
	}
	return true
}

func (c *Console) serveKey(w http.ResponseWriter, r *http.Request) {
	var q keyRequest
	if !readRequest(w, r, &q) {
		return
	}
	place, err := c.config.Node.Locate(q.Key)
	if err != nil {
		writeError(w, r, err)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), checkTimeout)
	defer cancel()
	reports, err := c.config.Node.Reports(ctx, func(id ring.Member) cluster.ReportQuery {
		return cluster.ReportQuery{Key: q.Key, Seen: q.Seen[id]}
	})
	if err != nil {
		writeError(w, r, err)
		return
	}
	a := keyResponse{
		Key: q.Key, Shown: keyparts.Show(q.Key), Names: namesIn(q.Key), At: time.Now().UTC(), Place: place,
		Members: map[ring.Member]cluster.KeyReport{}, Silent: []ring.Member{},
		SpendingUnknown: c.isUnknown(ctx, q.Key, reports),
	}
	for i := range reports {
		if k := reports[i].Key; k != nil {
			a.Members[reports[i].Node] = *k
		} else {
			a.Silent = append(a.Silent, reports[i].Node)
		}
	}
	c.writeJSON(w, r, http.StatusOK, keyJSON{q.Key, a})
}

// isUnknown reports whether no holder vouches for the level of key.
func (c *Console) isUnknown(ctx context.Context, key string, reports []cluster.Report) bool {
	i := slices.IndexFunc(reports, func(r cluster.Report) bool { return r.Key != nil && r.Key.Holds })
	if i < 0 || reports[i].Unknown == 0 {
		return i < 0
	}
	limit := bucket.Limit{Burst: 1} // a key without a bucket may have had a quota that never refills
	if b := reports[i].Key.Bucket; b != nil {
		if own, err := bucket.ParseLimit(b.Limit); err == nil {
			limit = own
		}
	}
	levels, _ := c.config.Node.Levels(ctx, []store.Match{{Key: key, Limit: limit}}) // empty on error
	level, ok := levels[key]
	return !ok || level.Unknown
}

// serveCheck checks a key as a client would.
func (c *Console) serveCheck(w http.ResponseWriter, r *http.Request) {
	var q checkRequest
	if !readRequest(w, r, &q) {
		return
	}
	check, err := q.parse()
	if err != nil {
		writeError(w, r, err)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), checkTimeout)
	defer cancel()
	began := time.Now()
	d, err := c.config.Node.Check(ctx, check)
	if err != nil {
		writeError(w, r, err)
		return
	}
	c.config.Logger.Info("test check sent from the console", "peer", d.Node, "took", time.Since(began))
	c.writeJSON(w, r, http.StatusOK, keyJSON{q.Key, checkResponse{
		Allowed: d.Allowed, Banned: d.Banned, Limit: check.Limit.String(), Cost: check.Cost, Remaining: d.Remaining,
		Retry: d.RetryAfter, Reset: d.ResetAfter,
		Node: d.Node, Source: d.Source.String(), Degraded: d.Degraded, Took: time.Since(began),
	}})
}

func (c *Console) writeJSON(w http.ResponseWriter, r *http.Request, status int, data any) {
	b, err := json.Marshal(data)
	if err != nil { // impossible: data is strings and numbers
		writeProblem(w, r, http.StatusInternalServerError, err.Error())
		return
	}
	h := w.Header()
	setSecurityHeaders(h)
	h.Set("Content-Type", "application/json")
	h.Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write(append(b, '\n')) // the client disconnected
}

func writeError(w http.ResponseWriter, r *http.Request, err error) {
	f := failure.Of(err)
	writeProblem(w, r, f.Status, f.Detail)
}

func writeProblem(w http.ResponseWriter, r *http.Request, status int, detail string) {
	setSecurityHeaders(w.Header())
	(&problem.Problem{Title: http.StatusText(status), Status: status, Detail: problem.Sentence(detail)}).Write(w, r)
}
