package main

import (
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strconv"

	"github.com/noriahq/noria/transport/noria"
)

// routeLimits has one middleware per kind of route. Each lists the shared rules and its own, so
// that a rejected request costs nothing. Rules with the same name share their buckets.
type routeLimits struct {
	general, search, export *noria.Middleware
	all                     *noria.Middleware // wraps no route; support finds each rule in it
}

func newLimits(fleet *noria.Fleet, db *database) (routeLimits, error) {
	shared := []noria.Rule{
		{Name: "address", Limit: "1000/s", Key: noria.ByIP(), OnOutage: noria.PerProcess},
		{Name: "plan", Limit: "20/m", Key: customerOf, LimitOf: db.planOf, OnOutage: noria.PerProcess},
	}
	search := []noria.Rule{
		{Name: "search", Limit: "2/m", Key: customerOf, OnOutage: noria.PerProcess},
		{Name: "stricter-search", Limit: "1/m", Key: customerOf, DryRun: true},
	}
	export := []noria.Rule{
		{Name: "exports", Limit: "concurrency 1", Key: customerOf, OnOutage: noria.PerProcess},
		{Name: "rows", Limit: "quota 1000 per month", Key: customerOf, Cost: rowsOf, OnOutage: noria.FailClosed},
	}
	var errs []error
	with := func(own []noria.Rule) *noria.Middleware {
		m, err := fleet.NewMiddleware(noria.MiddlewareConfig{Rules: slices.Concat(shared, own), OnReject: reject})
		errs = append(errs, err)
		return m
	}
	limits := routeLimits{general: with(nil), search: with(search), export: with(export), all: with(slices.Concat(search, export))}
	return limits, errors.Join(errs...)
}

func reject(w http.ResponseWriter, _ *http.Request, why noria.Rejection) {
	writeJSON(w, why.Status, map[string]string{"error": why.Detail, "rule": why.DeniedBy})
}

// customerOf stands in for authentication. It trusts a header, as if a proxy had verified it.
func customerOf(r *http.Request) (string, error) {
	if customer := r.Header.Get("X-Customer"); customer != "" {
		return customer, nil
	}
	return "", noria.ErrUnauthenticated
}

func rowsOf(r *http.Request) int64 {
	rows, _ := strconv.ParseInt(r.URL.Query().Get("rows"), 10, 64)
	return max(rows, 1)
}

func writeJSON(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // an error means that the client is gone
}
