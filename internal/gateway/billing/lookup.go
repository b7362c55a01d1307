package billing

import (
	"net/http"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/gateway/upstream"
)

// A lookup reads, cancels or deletes something that may exist in any of several accounts.
type lookup struct {
	mc   *modelCall
	next http.RoundTripper
}

// isLookup reports whether r runs no model, and has several accounts to choose from.
func (mc *modelCall) isLookup(r *http.Request) bool {
	isRead := (r.Method == http.MethodGet || r.Method == http.MethodDelete) && !mc.isInspected && r.ContentLength == 0
	return (isRead && r.Header.Get("Upgrade") == "" || mc.concernsResponse(r)) && mc.shared.Pool.HasAccounts()
}

// concernsResponse reports whether r runs no model, and refers to a stored response, which any account may have.
func (mc *modelCall) concernsResponse(r *http.Request) bool {
	_, rest, _ := strings.Cut(r.URL.Path, "/responses/")
	return rest != "" && mc.request.Endpoint == llm.Other && (rest != "input_tokens" || mc.request.Conversation().State != 0) &&
		(mc.isInspected || r.ContentLength == 0) && r.Header.Get("Upgrade") == ""
}

func (l lookup) send(r *http.Request) (*http.Response, error) {
	path, query := l.mc.shared.Admission.Attributes.Path, r.URL.Query()
	switch {
	case l.mc.concernsResponse(r):
		return l.findAnywhere(r)
	case !llm.IsMetadata(r.Method, path):
		return l.findObject(r)
	}
	isLaterPage := query.Has("after_id") || query.Has("before_id") || query.Has("pageToken")
	if accounts := l.accounts(true); (len(accounts) > 1 || l.mc.route.hasOwnNames) && strings.HasSuffix(path, "/models") && !isLaterPage {
		return l.listModels(r, accounts)
	}
	res, err := l.findAnywhere(r)
	if err == nil && res.StatusCode == http.StatusOK && l.mc.renamer.nameAt(l.mc.shared.Upstream.Server()) != "" {
		return withModelName(res, l.mc.renamer.requested)
	}
	return res, err
}

// findObject tries the next account after a 404.
func (l lookup) findObject(r *http.Request) (*http.Response, error) {
	res, err := l.next.RoundTrip(r)
	first := l.mc.shared.Upstream.Server()
	for _, u := range l.accounts(false) {
		if err != nil || first == nil || res.StatusCode != http.StatusNotFound {
			break
		}
		if u.Account != first.Account {
			_ = res.Body.Close() // the response is not used
			res, err = l.sendTo(u, r)
		}
	}
	return res, err
}

// findAnywhere tries the accounts until one succeeds. Otherwise it returns the first result other
// than 404, because that account may have what r refers to.
func (l lookup) findAnywhere(r *http.Request) (*http.Response, error) {
	res, err := l.next.RoundTrip(r)
	first := l.mc.shared.Upstream.Server()
	for _, u := range l.accounts(true) {
		if first == nil || r.Context().Err() != nil || err == nil && res.StatusCode < http.StatusBadRequest {
			break
		}
		if u.Account == first.Account {
			continue
		}
		other, otherErr := l.sendTo(u, r)
		if otherErr == nil && other.StatusCode < http.StatusBadRequest || err == nil && res.StatusCode == http.StatusNotFound {
			res, err, other = other, otherErr, res
		}
		if other != nil {
			_ = other.Body.Close() // the response is not used
		}
	}
	return res, err
}

// accounts returns one upstream of each account that the request may concern. Unless isAnywhere, it
// concerns an object that was created in the first account that serves its model, so none follows an
// account that serves all.
func (l lookup) accounts(isAnywhere bool) (all []*upstream.Server) {
	for _, u := range l.mc.shared.Pool.Servers() {
		if (routing{l.mc}).serves(u) && !slices.ContainsFunc(all, func(o *upstream.Server) bool { return o.Account == u.Account }) {
			all = append(all, u)
		}
		if !isAnywhere && len(u.Models) == 0 {
			break
		}
	}
	return all
}

func (l lookup) sendTo(u *upstream.Server, r *http.Request) (*http.Response, error) {
	l.mc.shared.Upstream.LookIn(l.mc.shared.Pool, u.Account)
	return l.next.RoundTrip(r)
}
