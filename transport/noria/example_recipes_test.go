package noria_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"strconv"
	"time"

	"github.com/noriahq/noria/transport/noria"
)

// The recipes page shows excerpts of these examples.

// startAlone returns a Fleet without peers, for an example.
func startAlone() *noria.Fleet {
	fleet, err := noria.Start(context.Background(), noria.Config{Listen: "127.0.0.1:0"})
	if err != nil {
		log.Fatal(err)
	}
	return fleet
}

func newLimits(fleet *noria.Fleet, rules ...noria.Rule) *noria.Middleware {
	limits, err := fleet.NewMiddleware(noria.MiddlewareConfig{Rules: rules})
	if err != nil {
		log.Fatal(err)
	}
	return limits
}

var respondOK = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})

// get sends a request for each target as user, which may be "", and returns the statuses.
func get(h http.Handler, user string, targets ...string) (statuses []int) {
	for _, target := range targets {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, target, nil)
		if user != "" {
			r = r.WithContext(context.WithValue(r.Context(), userKey{}, user))
		}
		h.ServeHTTP(w, r)
		statuses = append(statuses, w.Code)
	}
	return statuses
}

func customerOf(r *http.Request) (string, error) {
	if customer, ok := r.Context().Value(userKey{}).(string); ok {
		return customer, nil
	}
	return "", noria.ErrUnauthenticated
}

func ExampleRule_authentication() {
	fleet := startAlone()
	defer fleet.Close()
	rules := []noria.Rule{
		{Name: "address", Limit: "2/m", Key: noria.ByIP()},
		{Name: "customer", Limit: "100/m", Key: customerOf},
	}
	h := newLimits(fleet, rules...).HTTP(respondOK)
	fmt.Println(get(h, "", "/", "/", "/"), get(h, "ann", "/"))
	// Output: [401 401 429] [200]
}

func ExampleRule_perRoute() {
	fleet := startAlone()
	defer fleet.Close()
	mux, orders, offers := http.NewServeMux(), respondOK, respondOK
	customer := noria.Rule{Name: "customer", Limit: "3/m", Key: customerOf}
	search := noria.Rule{Name: "search", Limit: "1/m", Key: customerOf}
	general, searches := newLimits(fleet, customer), newLimits(fleet, customer, search) // calls fleet.NewMiddleware
	mux.Handle("GET /orders", general.HTTP(orders))
	mux.Handle("GET /search", searches.HTTP(offers))
	fmt.Println(get(mux, "ann", "/search", "/search", "/s%65arch", "/orders", "/orders", "/orders"))
	// Output: [200 429 429 200 200 429]
}

func ExampleRule_cost() {
	fleet := startAlone()
	defer fleet.Close()
	rule := noria.Rule{Name: "rows", Limit: "1000/m", Key: customerOf, Cost: func(r *http.Request) int64 {
		rows, _ := strconv.ParseInt(r.URL.Query().Get("rows"), 10, 64)
		return max(rows, 1)
	}}
	fmt.Println(get(newLimits(fleet, rule).HTTP(respondOK), "ann", "/?rows=5000", "/?rows=900", "/?rows=200", "/?rows=-5"))
	// Output: [429 200 429 200]
}

type planTable map[string]string

func (t planTable) Get(_ context.Context, customer string) (string, error) {
	if customer == "outage" {
		return "", errors.New("the database is down")
	}
	return t[customer], nil
}

func ExampleRule_plans() {
	fleet := startAlone()
	defer fleet.Close()
	plans := planTable{"acme": noria.Unlimited}
	rule := noria.Rule{Name: "plan", Limit: "quota 1 per month", Key: customerOf}
	rule.LimitOf = func(ctx context.Context, customer string) (string, error) {
		return plans.Get(ctx, customer) // "quota 50000 per month", noria.Unlimited, or "" for Limit
	}
	h := newLimits(fleet, rule).HTTP(respondOK)
	fmt.Println(get(h, "ann", "/", "/"), get(h, "acme", "/", "/"), get(h, "outage", "/"))
	plans["ann"] = "quota 2 per month"
	fmt.Println(get(h, "ann", "/", "/"))
	// Output:
	// [200 429] [200 200] [503]
	// [200 429]
}

func ExampleRule_concurrency() {
	fleet := startAlone()
	defer fleet.Close()
	rule := noria.Rule{Name: "exports", Limit: "concurrency 1", Key: customerOf}
	limits := newLimits(fleet, rule)
	during := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		fmt.Println("during an export:", get(limits.HTTP(respondOK), "ann", "/"))
	})
	get(limits.HTTP(during), "ann", "/")
	fmt.Println("afterward:", get(limits.HTTP(respondOK), "ann", "/"))
	// Output:
	// during an export: [429]
	// afterward: [200]
}

func ExampleRule_dryRun() {
	fleet := startAlone()
	defer fleet.Close()
	rule := noria.Rule{Name: "stricter", Limit: "1/m", Key: customerOf, DryRun: true}
	fleet.OnDryRun(func(key string, _ noria.Limit, _ noria.Decision, _ time.Duration) {
		fmt.Println("would be rejected by", fleet.LimitName(key))
	})
	fmt.Println(get(newLimits(fleet, rule).HTTP(respondOK), "ann", "/", "/"))
	// Output:
	// would be rejected by stricter
	// [200 200]
}

func ExampleRule_paidQuota() {
	fleet := startAlone()
	rule := noria.Rule{Name: "credits", Limit: "quota 500 per month", Key: customerOf}
	h := newLimits(fleet, rule).HTTP(respondOK)
	fmt.Println(get(h, "ann", "/"), fleet.Close(), get(h, "ann", "/"))
	// Output: [200] <nil> [503]
}

func ExampleMiddlewareConfig_onReject() {
	fleet := startAlone()
	defer fleet.Close()
	rules := []noria.Rule{{Name: "all", Limit: "1/m"}}
	limits, err := fleet.NewMiddleware(noria.MiddlewareConfig{
		Rules: rules,
		OnReject: func(w http.ResponseWriter, _ *http.Request, why noria.Rejection) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(why.Status)
			_ = json.NewEncoder(w).Encode(map[string]string{"error": why.Title, "rule": why.DeniedBy})
		},
	})
	if err != nil {
		log.Print(err)
		return
	}
	get(limits.HTTP(respondOK), "", "/")
	w := httptest.NewRecorder()
	limits.HTTP(respondOK).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
	fmt.Println(w.Code, w.Header().Get("Retry-After"), w.Body)
	// Output: 429 60 {"error":"Too many requests","rule":"all"}
}

func ExampleMiddleware_Usage() {
	fleet, ctx := startAlone(), context.Background()
	defer fleet.Close()
	limits := newLimits(fleet, noria.Rule{Name: "plan", Limit: "10/h", Key: customerOf, Tiers: map[string]string{"pro": "100/h"}, Tier: tierOf})
	get(limits.HTTP(respondOK), "bob", "/")
	usage, err := limits.Usage(ctx, "plan", "bob")
	fmt.Println(usage.Limit, usage.Remaining, err)
	err = limits.Block(ctx, "plan", "bob", 24*time.Hour)
	fmt.Println(get(limits.HTTP(respondOK), "bob", "/"), err)
	err = limits.Reset(ctx, "plan", "bob") // also lifts the block
	fmt.Println(get(limits.HTTP(respondOK), "bob", "/"), err)
	// Output:
	// 100/h 99 <nil>
	// [429] <nil>
	// [200] <nil>
}
