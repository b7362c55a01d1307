package main

import (
	"context"
	"crypto/subtle"
	"fmt"
	"net/http"
	"sync"
	"time"

	"connectrpc.com/connect"
	"github.com/go-chi/chi/v5"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/noriahq/noria/transport/noria"
)

// A database stands in for the service's database and its cache.
type database struct {
	plans  sync.Map // from customers to limits
	export func(ctx context.Context)
}

func newDatabase() *database { return &database{export: func(context.Context) {}} }

func (db *database) planOf(_ context.Context, customer string) (string, error) {
	found, _ := db.plans.Load(customer)
	plan, _ := found.(string) // "" selects the rule's Limit
	return plan, nil
}

// newShop adds its routes to router, and returns the service. It has support routes if supportToken is set.
func newShop(router chi.Router, fleet *noria.Fleet, db *database, supportToken string) (http.Handler, error) {
	limits, err := newLimits(fleet, db)
	if err != nil {
		return nil, err
	}
	// With runs after routing, so the limits apply to every spelling that reaches a handler.
	general, search, export := router.With(limits.general.HTTP), router.With(limits.search.HTTP), router.With(limits.export.HTTP)
	router.Get("/healthz", func(http.ResponseWriter, *http.Request) {})
	general.Get("/orders", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "no orders") })
	search.Get("/search/{query}", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "no offers") })
	export.Get("/export", func(w http.ResponseWriter, r *http.Request) {
		db.export(r.Context())
		fmt.Fprintln(w, "no rows")
	})
	mountRPC(general)
	general.NotFound(http.NotFound)

	mux := http.NewServeMux()
	mux.Handle("/", router)
	if supportToken != "" {
		mux.Handle("/support/{rule}/{customer}", support(limits.all, supportToken))
	}
	return mux, nil
}

// mountRPC adds a service of grpc-go, and two methods of Connect, which also serves gRPC and gRPC-Web.
func mountRPC(router chi.Router) {
	server := grpc.NewServer()
	healthpb.RegisterHealthServer(server, health.NewServer())
	router.Handle("/grpc.health.v1.Health/*", server)

	const get, watch = "/shop.Orders/Get", "/shop.Orders/Watch"
	router.Handle(get, connect.NewUnaryHandlerSimple(get,
		func(context.Context, *emptypb.Empty) (*emptypb.Empty, error) { return new(emptypb.Empty), nil },
		connect.WithIdempotency(connect.IdempotencyNoSideEffects)))
	router.Handle(watch, connect.NewServerStreamHandlerSimple(watch,
		func(_ context.Context, _ *emptypb.Empty, s *connect.ServerStream[emptypb.Empty]) error {
			return s.Send(new(emptypb.Empty))
		}))
}

// support shows a customer's usage, after blocking them for a PUT, or resetting them for a DELETE.
func support(limits *noria.Middleware, token string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if subtle.ConstantTimeCompare([]byte(r.Header.Get("Authorization")), []byte("Bearer "+token)) != 1 {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		rule, customer := r.PathValue("rule"), r.PathValue("customer")
		var err error
		switch r.Method {
		case http.MethodPut:
			err = limits.Block(r.Context(), rule, customer, 24*time.Hour)
		case http.MethodDelete:
			err = limits.Reset(r.Context(), rule, customer)
		}
		var usage noria.Usage
		if err == nil {
			usage, err = limits.Usage(r.Context(), rule, customer)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		writeJSON(w, http.StatusOK, usage)
	}
}
