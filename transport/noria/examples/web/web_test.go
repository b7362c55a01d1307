package web_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gin-gonic/gin"
	"github.com/go-chi/chi/v5"
	"github.com/google/go-cmp/cmp"
	"github.com/labstack/echo/v5"

	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/examples/web"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

func TestMain(m *testing.M) {
	gin.SetMode(gin.TestMode) // which prints no routes
	m.Run()
}

// limits returns the limits of package web on a new node, where the caller and the shop named "denied" are blocked.
func limits(t *testing.T) (all, searches web.Middleware) {
	t.Helper()
	fleet := noriatest.Start(t)
	all, searches, err := web.Limits(fleet)
	err = errors.Join(err,
		fleet.NamedLimiter("caller", "100/s burst 200").Block(t.Context(), middleware.HashValue("denied"), time.Hour),
		fleet.NamedLimiter("shop", "30/m").Block(t.Context(), "denied", time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	return all, searches
}

// reference is the service in net/http.
func reference(all, searches web.Middleware) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /orders/{id}", all(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "order", r.PathValue("id"))
	})))
	mux.Handle("GET /shops/{shop}/search", searches(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "offers of", r.PathValue("shop"))
	})))
	return mux
}

// services are the service in each framework.
var services = map[string]func(all, searches web.Middleware) http.Handler{
	"chi": func(all, searches web.Middleware) http.Handler {
		router := chi.NewRouter()
		web.Chi(router, all, searches)
		return router
	},
	"gin": func(all, searches web.Middleware) http.Handler {
		router := gin.New()
		web.Gin(router, all, searches)
		return router
	},
	"echo": func(all, searches web.Middleware) http.Handler {
		router := echo.New()
		web.Echo(router, all, searches)
		return router
	},
}

func TestResponsesMatchNetHTTP(t *testing.T) {
	for name, service := range services {
		for _, tc := range []struct {
			path, key string
			status    int
		}{
			{"/orders/7", "k1", 200},
			{"/orders/7", "denied", 429},
			{"/orders/7", "", 401},
			{"/shops/3/search", "k1", 200},
			{"/shops/3/search", "denied", 429},
			{"/shops/denied/search", "k1", 429},
		} {
			t.Run(name+tc.path+" of "+tc.key, func(t *testing.T) {
				var got, like *httptest.ResponseRecorder
				synctest.Test(t, func(t *testing.T) { // with a fake clock, both have the same retry times
					got = get(service(limits(t)), tc.path, tc.key)
					like = get(reference(limits(t)), tc.path, tc.key)
				})
				if got.Code != tc.status {
					t.Errorf("status %d, want %d", got.Code, tc.status)
				}
				if got.Code == http.StatusOK { // each framework sets a Content-Type of its own
					got.Header().Del("Content-Type")
					like.Header().Del("Content-Type")
				}
				if diff := cmp.Diff(like.Header(), got.Header()); diff != "" {
					t.Errorf("headers differ from those in net/http (-want +got):\n%s", diff)
				}
				if diff := cmp.Diff(like.Body.String(), got.Body.String()); diff != "" {
					t.Errorf("the body differs from that in net/http (-want +got):\n%s", diff)
				}
			})
		}
	}
}

// A client is limited although it invents an API key, and a shop, for each request.
func TestInventedKeysAreLimited(t *testing.T) {
	for _, path := range []string{"/orders/%d", "/shops/%d/search"} {
		synctest.Test(t, func(t *testing.T) {
			service, served := reference(limits(t)), 0
			for i := range 600 {
				if get(service, fmt.Sprintf(path, i), fmt.Sprint("invented-", i)).Code == http.StatusOK {
					served++
				}
			}
			if served != 500 {
				t.Errorf("%s: %d requests are served, want 500", path, served)
			}
		})
	}
}

func get(service http.Handler, path, key string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodGet, path, http.NoBody)
	if key != "" {
		r.Header.Set("X-Api-Key", key)
	}
	w := httptest.NewRecorder()
	service.ServeHTTP(w, r)
	return w
}

// A router is a framework with middleware outside of the limit, which reports the status that it
// sees, and a handler inside.
type router func(limit web.Middleware, status func(int), handler http.HandlerFunc) http.Handler

var routers = map[string]router{
	"chi": func(limit web.Middleware, _ func(int), handler http.HandlerFunc) http.Handler {
		r := chi.NewRouter()
		r.With(limit).Get("/", handler)
		return r
	},
	"gin": func(limit web.Middleware, status func(int), handler http.HandlerFunc) http.Handler {
		r := gin.New()
		r.Use(func(c *gin.Context) {
			c.Next()
			status(c.Writer.Status())
		})
		r.GET("/", web.GinLimit(limit), gin.WrapF(handler))
		return r
	},
	"echo": func(limit web.Middleware, status func(int), handler http.HandlerFunc) http.Handler {
		r := echo.New()
		r.Use(func(next echo.HandlerFunc) echo.HandlerFunc {
			return func(c *echo.Context) error {
				err := next(c)
				if w, wrong := echo.UnwrapResponse(c.Response()); wrong == nil {
					status(w.Status)
				}
				return err
			}
		})
		r.GET("/", echo.WrapHandler(handler), echo.WrapMiddleware(limit))
		return r
	},
}

// Streaming works through the limit. A denial skips the handler and shows as 429 in the framework's log.
func TestChain(t *testing.T) {
	all, _ := limits(t)
	for name, router := range routers {
		t.Run(name, func(t *testing.T) {
			read, saw := make(chan struct{}), 0
			service := httptest.NewServer(router(all, func(status int) { saw = status }, func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("X-Api-Key") == "denied" {
					t.Error("the handler runs after a denial")
				}
				fmt.Fprintln(w, "first")
				w.(http.Flusher).Flush()
				<-read
				fmt.Fprintln(w, "second")
			}))
			defer service.Close()
			send := func(key string) *http.Response {
				r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, service.URL, http.NoBody)
				if err != nil {
					t.Fatal(err)
				}
				r.Header.Set("X-Api-Key", key)
				response, err := service.Client().Do(r)
				if err != nil {
					t.Fatal(err)
				}
				return response
			}

			streamed := send("k1")
			body := bufio.NewReader(streamed.Body)
			if line, err := body.ReadString('\n'); line != "first\n" {
				t.Errorf("first line is %q, %v", line, err)
			}
			close(read)
			if rest, err := io.ReadAll(body); string(rest) != "second\n" {
				t.Errorf("the rest is %q, %v", rest, err)
			}
			streamed.Body.Close()

			denied := send("denied")
			denied.Body.Close()
			service.Close() // waits until the handlers have ended
			if denied.StatusCode != http.StatusTooManyRequests || name != "chi" && saw != http.StatusTooManyRequests {
				t.Errorf("status %d, and %d in the framework's middleware; want 429", denied.StatusCode, saw)
			}
		})
	}
}

func TestSlotIsHeldWhileHandlerRuns(t *testing.T) {
	fleet := noriatest.Start(t)
	for name, router := range routers {
		slots, err := fleet.NewMiddleware(noria.MiddlewareConfig{Rules: []noria.Rule{{Name: name, Limit: "concurrency 1"}}})
		if err != nil {
			t.Fatal(err)
		}
		during := 0
		get(router(slots.HTTP, func(int) {}, func(http.ResponseWriter, *http.Request) {
			during = get(slots.HTTP(http.NotFoundHandler()), "/", "").Code
		}), "/", "")
		if during != http.StatusTooManyRequests {
			t.Errorf("%s: a concurrent request got %d, want 429", name, during)
		}
	}
}

// A service starts its node and gives the Fleet to the limits.
func Example() {
	c := noria.Config{Listen: "127.0.0.1:0", Label: "web"} // Join and Secret: see package noria
	fleet, err := noria.Start(context.Background(), c)
	if err != nil {
		fmt.Println(err)
	}
	defer fleet.Close()
	all, searches, err := web.Limits(fleet)
	if err != nil {
		fmt.Println(err)
		return
	}
	service := gin.New()
	web.Gin(service, all, searches)
	for range 31 {
		w := get(service, "/shops/3/search", "k1")
		if w.Code != http.StatusOK {
			fmt.Println(w.Code, w.Header().Get("X-RateLimit-Type"), w.Header().Get("Retry-After"))
		}
	}
	// Output: 429 shop 2
}
