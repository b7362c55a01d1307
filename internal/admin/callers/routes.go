package callers

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/noriahq/noria/internal/policy/strict"
)

// The paths of Routes, with their methods and response types.
const (
	PathWhoami    = "/whoami"           // GET: Sender
	PathUsage     = "/usage"            // GET: Usage
	PathLimits    = "/limits"           // GET: Overview
	PathReport    = "/limits/usage"     // GET with the fields of a ReportQuery, and format: Report, or CSV
	PathOverrides = "/limits/overrides" // GET: Overrides
	PathHistory   = "/limits/history"   // GET: History
	PathChanges   = "/limits/changes"   // POST a ChangesRequest: ChangeResult
	PathAPIKeys   = "/api-keys"         // GET lists, POST creates
	PathRevokeKey = "/api-keys/revoke"
	PathRotateKey = "/api-keys/rotate"
	PathUpdateKey = "/api-keys/update"
)

// A ChangesRequest is the body of POST /limits/changes.
type ChangesRequest struct {
	Changes []Change `json:"changes"`
}

// A Sender is the name and the permissions of whoever sent an admin request.
type Sender struct {
	Name    string `json:"name"`    // under which the history records changes
	Reads   bool   `json:"reads"`   // whether the sender may see callers, overrides and the history
	Changes bool   `json:"changes"` // whether it may change limits and API keys

	// WhyNot explains why Changes is false and how to fix it.
	WhyNot string `json:"why_not,omitempty"`
}

// A Permission is what the sender of a request needs for a Route.
type Permission int

// The permissions.
const (
	MayView   Permission = iota // the response names no caller
	MayRead                     // see Sender.Reads
	MayChange                   // see Sender.Changes
)

// A Route is an endpoint of the admin API.
type Route struct {
	Method, Path string
	Needs        Permission
	Handler      http.HandlerFunc
}

// A router has the handlers of Routes.
type router struct {
	service  *Service
	senderOf func(*http.Request) Sender
	onFault  func(*http.Request, error)
}

// Routes returns the admin API for usage, limits and API keys. The caller must enforce each route's
// Needs. onFault should log the internal errors that responses omit. A new route also needs a row
// in docs/reference/security.md.
func (s *Service) Routes(senderOf func(*http.Request) Sender, onFault func(*http.Request, error)) []Route {
	const get, post = http.MethodGet, http.MethodPost
	r := router{s, senderOf, onFault}
	return []Route{
		{get, PathWhoami, MayView, queryHandler(r, r.whoami)},
		{get, PathUsage, MayRead, queryHandler(r, r.usage, "name", "for", "tier", "limit")},
		{get, PathLimits, MayRead, queryHandler(r, r.overview)},
		{get, PathReport, MayRead, r.serveReport},
		{get, PathOverrides, MayRead, listHandler(r, s.Overrides)},
		{get, PathHistory, MayRead, listHandler(r, s.History)},
		{post, PathChanges, MayChange, changeHandler(r, r.changeLimits)},

		{get, PathAPIKeys, MayRead, queryHandler(r, r.listAPIKeys, "id", "org", "search", "after", "most")},
		{post, PathAPIKeys, MayChange, changeHandler(r, s.CreateKey)},
		{post, PathRevokeKey, MayChange, changeHandler(r, s.RevokeKey)},
		{post, PathRotateKey, MayChange, changeHandler(r, s.RotateKey)},
		{post, PathUpdateKey, MayChange, changeHandler(r, s.UpdateKey)},
	}
}

func (s router) whoami(r *http.Request, _ url.Values) (Sender, error) { return s.senderOf(r), nil }

func (s router) listAPIKeys(_ *http.Request, q url.Values) (Keys, error) {
	most, err := pageSize(q)
	if err != nil {
		return Keys{}, err
	}
	return s.service.Keys(KeyFilter{ID: q.Get("id"), Org: q.Get("org"), Search: q.Get("search"), After: q.Get("after"), Most: most})
}

func (s router) usage(r *http.Request, q url.Values) (Usage, error) {
	parts, err := selectedParts(q)
	if err != nil {
		return Usage{}, err
	}
	return s.service.Usage(r.Context(), UsageQuery{Name: q.Get("name"), For: parts, Tier: q.Get("tier"), Limit: q.Get("limit")})
}

// selectedParts parses the "for" parameters.
func selectedParts(q url.Values) (map[string]string, error) {
	parts := map[string]string{}
	for _, pair := range q["for"] {
		name, value, _ := strings.Cut(pair, "=")
		if name == "" || value == "" || parts[name] != "" {
			return nil, fmt.Errorf("%w: for is %q, expected PART=VALUE with no repeated parts", ErrRequest, strict.Clip(pair))
		}
		parts[name] = value
	}
	return parts, nil
}

func (s router) overview(r *http.Request, _ url.Values) (Overview, error) {
	return s.service.Overview(r.Context())
}

// listHandler serves one page of list.
func listHandler[Page any](s router, list func(Filter) (Page, error)) http.HandlerFunc {
	return queryHandler(s, func(_ *http.Request, q url.Values) (page Page, _ error) {
		most, err := pageSize(q)
		if err != nil {
			return page, err
		}
		return list(Filter{Limit: q.Get("limit"), Name: q.Get("name"), After: q.Get("after"), Most: most})
	}, "limit", "name", "after", "most")
}

// A changesRequest is a ChangesRequest whose length is checked before decoding.
type changesRequest struct {
	Changes changeList `json:"changes"`
}

type changeList []Change

// UnmarshalJSON implements json.Unmarshaler.
func (l *changeList) UnmarshalJSON(text []byte) error {
	var first [MaxChanges + 1]json.RawMessage // package json skips the elements that do not fit
	if err := json.Unmarshal(text, &first); err != nil {
		return err
	}
	if first[MaxChanges] != nil {
		return fmt.Errorf("%w: too many changes, expected 1 to %d; split them across requests", ErrRequest, MaxChanges)
	}
	in := json.NewDecoder(bytes.NewReader(text))
	in.DisallowUnknownFields()
	return in.Decode((*[]Change)(l))
}

func (s router) changeLimits(ctx context.Context, who string, q changesRequest) (ChangeResult, error) {
	return s.service.Change(ctx, who, q.Changes...)
}
