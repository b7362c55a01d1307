package main

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gin-gonic/gin"
	"github.com/go-chi/chi/v5"
	chimiddleware "github.com/go-chi/chi/v5/middleware"
	"github.com/labstack/echo/v5"
	echomiddleware "github.com/labstack/echo/v5/middleware"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/examples/web"
)

// These tests apply the rule of spellings_test.go to the shop, the recipes page and package web.
// They are all here because a command cannot be imported.

var (
	orders = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "no orders") })
	offers = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "no offers") })

	noOrders, noOffers = regexp.MustCompile("no orders"), regexp.MustCompile("no offers")
	serving            = regexp.MustCompile("^\x00\x00\x00\x00\x02\x08\x01") // the response of gRPC's health service

	recipeRoutes = []route{
		{paths: []string{"/orders"}, body: noOrders, rules: []string{"customer"}},
		{paths: []string{"/search"}, body: noOffers, rules: []string{"customer", "search"}},
	}
	shopRoutes = []route{
		{paths: []string{"/orders"}, body: noOrders, rules: []string{"address", "plan"}},
		{paths: []string{"/search/a%2Fb"}, body: noOffers, rules: []string{"address", "plan", "search"}},
		{paths: []string{"/export"}, body: regexp.MustCompile("no rows"), rules: []string{"address", "exports", "plan", "rows"}},
		{paths: []string{"/grpc.health.v1.Health/Check"}, body: serving, rules: []string{"address", "plan"}, isGRPC: true},
		{paths: []string{"/shop.Orders/Get", "/shop.Orders/Watch"}, body: regexp.MustCompile("^\x00{5}"), rules: []string{"address", "plan"}, isGRPC: true},
	}
	webRoutes = []route{
		{paths: []string{"/orders/7"}, body: regexp.MustCompile("order .*\n"), rules: []string{"address", "caller"}},
		{
			paths: []string{"/shops/7/search", "/shops/a%2Fb/search", "/shops/caf%C3%A9%20100%25/search"},
			body:  regexp.MustCompile("offers of (.*)\n"), rules: []string{"address", "caller", "shop"},
		},
	}
)

// routeRecipe is the recipe "Limit one route". It adds the routes to mux and to router.
func routeRecipe(fleet *noria.Fleet, mux *http.ServeMux, router chi.Router) {
	newLimits := newMiddleware // the page's name for it
	customer := noria.Rule{Name: "customer", Limit: "3/m", Key: customerOf}
	search := noria.Rule{Name: "search", Limit: "1/m", Key: customerOf}
	general, searches := newLimits(fleet, customer), newLimits(fleet, customer, search) // calls fleet.NewMiddleware
	mux.Handle("GET /orders", general.HTTP(orders))
	mux.Handle("GET /search", searches.HTTP(offers))

	router.With(general.HTTP).Get("/orders", orders)
	router.With(searches.HTTP).Get("/search", offers)
}

// endpointRecipe is the page's equivalent of httprate's KeyByEndpoint.
func endpointRecipe(r *http.Request) (string, error) {
	customer, err := customerOf(r)
	return noria.Key(customer, r.Pattern), err
}

func TestPageShowsTestedRecipes(t *testing.T) {
	page, err1 := os.ReadFile("../../../../docs/tasks/go-recipes.md")
	file, err2 := os.ReadFile("routers_test.go")
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	recipes, _, _ := strings.Cut(strings.ReplaceAll(string(file), "\n\t", "\n"), "\nfunc Test")
	for _, place := range []string{"(?s)## Limit one route.*?```go\n(.*?)```", "With chi, use `(.*?)`", "`KeyByEndpoint`.* returns `(.*?)`"} {
		if shown := regexp.MustCompile(place).FindStringSubmatch(string(page)); shown == nil || !strings.Contains(recipes, shown[1]) {
			t.Errorf("expected an excerpt of routers_test.go at %q, found %q", place, shown)
		}
	}
}

func newMiddleware(fleet *noria.Fleet, rules ...noria.Rule) *noria.Middleware {
	limits, err := fleet.NewMiddleware(noria.MiddlewareConfig{Rules: rules})
	if err != nil {
		panic(err)
	}
	return limits
}

func (c *checker) limit(rules ...noria.Rule) web.Middleware {
	return newMiddleware(c.fleet, rules...).HTTP
}

// expectRule fails the test unless the rule holds in service, which has the named options.
func (c *checker) expectRule(name string, options []string, service http.Handler, routes []route) {
	c.t.Helper()
	if err := c.check(service, routes); err != nil {
		c.t.Fatalf("%s with %v: %v", name, options, err)
	}
}

// expectRuleInWeb checks a service of package web, with its own limits and with one bucket per endpoint.
func (c *checker) expectRuleInWeb(options []string, service func(all, searches web.Middleware) http.Handler) {
	c.t.Helper()
	all, searches, err := web.Limits(c.fleet)
	if err != nil {
		c.t.Fatal(err)
	}
	c.expectRule("package web", options, service(all, searches), webRoutes)

	routes := slices.Clone(webRoutes)
	for i := range routes {
		routes[i].rules = []string{"endpoint"}
	}
	perEndpoint := c.limit(noria.Rule{Name: "endpoint", Limit: "1000/s", Key: endpointRecipe})
	h := service(perEndpoint, perEndpoint)
	c.expectRule("the endpoint recipe", options, h, routes)
	_, first := c.send(h, spelling{method: http.MethodGet, target: routes[0].paths[0]})
	if _, second := c.send(h, spelling{method: http.MethodGet, target: routes[1].paths[0]}); slices.Equal(first, second) {
		c.t.Fatalf("with %v, two endpoints share the bucket %q", options, first)
	}
}

// overrideMethod is the middleware that services add to routers without one of their own.
func overrideMethod(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			r.Method = cmp.Or(r.Header.Get("X-Http-Method-Override"), r.URL.Query().Get("_method"), r.Method)
		}
		next.ServeHTTP(w, r)
	})
}

var chiOptions = map[string]web.Middleware{
	"StripSlashes": chimiddleware.StripSlashes, "RedirectSlashes": chimiddleware.RedirectSlashes,
	"CleanPath": chimiddleware.CleanPath, "GetHead": chimiddleware.GetHead, "URLFormat": chimiddleware.URLFormat,
}

func newChi(options ...string) *chi.Mux {
	router := chi.NewRouter()
	router.Use(overrideMethod)
	for _, name := range options {
		router.Use(chiOptions[name])
	}
	return router
}

// The order of chi's middleware matters, because each may edit the path that an earlier one chose.
func TestSpellingsInChi(t *testing.T) {
	c, inShop := newChecker(t), newChecker(t) // both have a rule named search
	for _, options := range arrangements(chiOptions) {
		router := newChi(options...)
		routeRecipe(c.fleet, http.NewServeMux(), router)
		c.expectRule("the route recipe", options, router, recipeRoutes)

		router = newChi(options...)
		shop, err := newShop(router, inShop.fleet, newDatabase(), "secret")
		if err != nil {
			t.Fatal(err)
		}
		inShop.expectRule("the shop", options, shop, shopRoutes)
		inShop.expectRule("the shop's router", options, router, shopRoutes) // without the ServeMux, which redirects some spellings

		const method = "/grpc.health.v1.Health/Check"
		server := grpc.NewServer()
		healthpb.RegisterHealthServer(server, health.NewServer())
		router = newChi(options...)
		router.Handle("/grpc.health.v1.Health/*", c.limit(noria.Rule{
			Name: "method", Limit: "1000/s", When: func(r *http.Request) bool { return r.URL.Path == method },
		})(server))
		c.expectRule("a gRPC method", options, router, []route{{paths: []string{method}, body: serving, rules: []string{"method"}, isGRPC: true}})

		c.expectRuleInWeb(options, func(all, searches web.Middleware) http.Handler {
			router := newChi(options...)
			web.Chi(router, all, searches)
			return router
		})
	}
}

func TestSpellingsInServeMux(t *testing.T) {
	c, mux := newChecker(t), http.NewServeMux()
	routeRecipe(c.fleet, mux, chi.NewRouter())
	wrappers := map[string]web.Middleware{"override": overrideMethod, "StripSlashes": chimiddleware.StripSlashes}
	for _, options := range subsets(wrappers) {
		var service http.Handler = mux
		for _, name := range options {
			service = wrappers[name](service)
		}
		c.expectRule("the route recipe", options, service, recipeRoutes)
	}
}

func TestSpellingsInGin(t *testing.T) {
	gin.SetMode(gin.TestMode) // which prints no routes
	c := newChecker(t)
	toggles := map[string]func(*gin.Engine){
		"RemoveExtraSlash":         func(e *gin.Engine) { e.RemoveExtraSlash = true },
		"RedirectFixedPath":        func(e *gin.Engine) { e.RedirectFixedPath = true },
		"UseRawPath":               func(e *gin.Engine) { e.UseRawPath = true },
		"UseEscapedPath":           func(e *gin.Engine) { e.UseEscapedPath = true },
		"no UnescapePathValues":    func(e *gin.Engine) { e.UnescapePathValues = false },
		"no RedirectTrailingSlash": func(e *gin.Engine) { e.RedirectTrailingSlash = false },
	}
	for _, options := range subsets(toggles) {
		c.expectRuleInWeb(options, func(all, searches web.Middleware) http.Handler {
			router := gin.New()
			for _, name := range options {
				toggles[name](router)
			}
			web.Gin(router, all, searches)
			return overrideMethod(router)
		})
	}
}

func TestSpellingsInEcho(t *testing.T) {
	c := newChecker(t)
	pre := map[string]echo.MiddlewareFunc{ // nil for the router's settings
		"RemoveTrailingSlash": echomiddleware.RemoveTrailingSlash(),
		"MethodOverride":      echomiddleware.MethodOverride(),
		"AutoHandleHEAD":      nil, "UnescapePathParamValues": nil, "UseEscapedPathForMatching": nil,
	}
	for _, options := range subsets(pre) {
		c.expectRuleInWeb(options, func(all, searches web.Middleware) http.Handler {
			router := echo.NewWithConfig(echo.Config{Router: echo.NewRouter(echo.RouterConfig{
				AutoHandleHEAD:            slices.Contains(options, "AutoHandleHEAD"),
				UnescapePathParamValues:   slices.Contains(options, "UnescapePathParamValues"),
				UseEscapedPathForMatching: slices.Contains(options, "UseEscapedPathForMatching"),
			})})
			for _, name := range options {
				if pre[name] != nil {
					router.Pre(pre[name])
				}
			}
			web.Echo(router, all, searches)
			return router
		})
	}
}

func TestCheckerFindsPlantedBugs(t *testing.T) {
	c := newChecker(t)
	expect := func(bug string, service http.Handler, routes []route, want string) {
		t.Helper()
		err := c.check(service, routes)
		if t.Logf("%s: %v", bug, err); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: want an error with %q", bug, want)
		}
	}
	customer := noria.Rule{Name: "customer", Limit: "3/m", Key: customerOf}
	search := noria.Rule{Name: "search", Limit: "1/m", Key: customerOf}
	for _, option := range []string{"StripSlashes", "CleanPath", "GetHead", "URLFormat"} {
		router, predicted := newChi(option), search
		predicted.When = func(r *http.Request) bool {
			return router.Find(chi.NewRouteContext(), r.Method, cmp.Or(r.URL.RawPath, r.URL.Path)) == "/search"
		}
		router.Use(c.limit(customer, predicted))
		router.Get("/orders", orders)
		router.Get("/search", offers)
		expect("Find with "+option, router, recipeRoutes, `charged ["customer"] instead`)
	}

	router := newChi()
	routeRecipe(c.fleet, http.NewServeMux(), router)
	expect("a shared rule also around the router", c.limit(customer)(router), recipeRoutes, `charged ["customer" "customer"] instead`)
	expect("a handler that also runs after a rejection", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		router.ServeHTTP(w, r)
		if w.Header().Get("Retry-After") != "" {
			orders(w, r)
		}
	}), recipeRoutes, "after a rejection")
	expect("no routes", http.NotFoundHandler(), recipeRoutes, "never ran")

	address, caller := noria.Rule{Name: "address", Limit: "500/s"}, noria.Rule{Name: "caller", Limit: "100/s burst 200"}
	for bug, key := range map[string]func(*http.Request) (string, error){
		"a path as the key":               func(r *http.Request) (string, error) { return r.URL.Path, nil },
		"an escaped parameter as the key": func(r *http.Request) (string, error) { return r.PathValue("shop"), nil },
	} {
		router := newChi("StripSlashes")
		web.Chi(router, c.limit(address, caller), c.limit(address, caller, noria.Rule{Name: "shop", Limit: "30/m", Key: key}))
		expect(bug, router, webRoutes, "another spelling charged")
	}
}
