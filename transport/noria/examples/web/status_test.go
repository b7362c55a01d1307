package web_test

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/gin-gonic/gin"
	"github.com/go-chi/chi/v5"
	chimiddleware "github.com/go-chi/chi/v5/middleware"
	"github.com/labstack/echo/v5"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

// Around a route's http.Handler, ByStatus sees failures and successes in each framework.
func TestByStatusAroundHandler(t *testing.T) {
	fleet := noriatest.Start(t)
	quiet := middleware.Config{Checker: fleet, Log: slog.New(slog.DiscardHandler)} // a GET that clears logs a warning
	for name, router := range routers {
		failures := middleware.PerKey(name, bucket.MustParseLimit("2/h"), middleware.ByIP())
		protect, err := middleware.HTTP(quiet, middleware.ByStatus(failures, "401", "2xx"))
		if err != nil {
			t.Fatal(err)
		}
		login := protect(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("X-Api-Key") != "correct" {
				w.WriteHeader(http.StatusUnauthorized)
			}
			io.WriteString(w, "page")
		}))
		service := router(func(next http.Handler) http.Handler { return next }, func(int) {}, login.ServeHTTP)
		var got []int
		for _, password := range []string{"typo", "correct", "a", "b", "correct"} {
			got = append(got, get(service, "/", password).Code)
		}
		if want := []int{401, 200, 401, 401, 429}; !slices.Equal(got, want) {
			t.Errorf("%s: statuses %v, want %v", name, got, want)
		}
	}
}

// Behind ByStatus, each framework can stream a response, and its failures count.
func TestByStatusAroundRouter(t *testing.T) {
	g, e, c := gin.New(), echo.New(), chi.NewRouter()
	g.GET("/stream", func(c *gin.Context) {
		c.Stream(func(w io.Writer) bool {
			io.WriteString(w, "event")
			return false
		})
	})
	g.GET("/fail", func(c *gin.Context) { c.Status(http.StatusUnauthorized) })
	stream := func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, "event")
		w.(http.Flusher).Flush()
	}
	e.GET("/stream", echo.WrapHandler(http.HandlerFunc(stream)))
	e.GET("/fail", func(*echo.Context) error { return echo.ErrUnauthorized })
	c.Use(chimiddleware.Compress(1))
	c.Get("/stream", stream)
	c.Get("/fail", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) })

	fleet := noriatest.Start(t)
	for name, router := range map[string]http.Handler{"gin": g, "echo": e, "chi": c} {
		failures := middleware.PerKey(name, bucket.MustParseLimit("1/h"), middleware.ByIP())
		limit, err := middleware.HTTP(middleware.Config{Checker: fleet}, middleware.ByStatus(failures, "401", ""))
		if err != nil {
			t.Fatal(err)
		}
		service := httptest.NewServer(limit(router))
		var got []int
		for _, path := range []string{"/stream", "/stream", "/fail", "/stream"} {
			response, err := service.Client().Get(service.URL + path)
			if err != nil {
				t.Fatalf("%s %s: %v", name, path, err)
			}
			response.Body.Close()
			got = append(got, response.StatusCode)
		}
		service.Close()
		if want := []int{200, 200, 401, 429}; !slices.Equal(got, want) {
			t.Errorf("%s: statuses %v, want %v", name, got, want)
		}
	}
}
