package rules_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/middleware/rules"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

// BenchmarkMiddleware has the smallest cost around routing, so it shows that part most clearly.
func BenchmarkMiddleware(b *testing.B) {
	for _, n := range []int{10, 2000} {
		for name, methods := range map[string]string{"paths": "", "methods": ", methods: [GET, POST]"} {
			b.Run(fmt.Sprint(n, "/", name), func(b *testing.B) {
				text := "limits: {ip: {key: client.ip, limit: 1000000000/s}}\nroutes:\n  site: {}\n"
				for i := range n - 1 {
					text += fmt.Sprintf("  r%d: {path: /api/r%[1]d, limits: [ip]%s}\n", i, methods)
				}
				fleet := noriatest.Start(b)
				r, err := rules.OpenBytes(b.Context(), fleet, "noria.yaml", []byte(text))
				if err != nil {
					b.Fatal(err)
				}
				limit, err := middleware.HTTP(middleware.Config{Checker: fleet}, r.StrictLimits)
				if err != nil {
					b.Fatal(err)
				}
				handler := limit(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
				request := httptest.NewRequestWithContext(b.Context(), http.MethodGet, "/api/r7/orders/42?page=2", nil)
				request.Header = http.Header{"Accept": {"*/*"}, "Accept-Encoding": {"gzip"}, "User-Agent": {"curl/8"}, "X-Request-Id": {"1"}}
				b.ReportAllocs()
				for b.Loop() {
					w := httptest.NewRecorder()
					handler.ServeHTTP(w, request)
					if w.Code != http.StatusOK {
						b.Fatalf("status %d", w.Code)
					}
				}
			})
		}
	}
}
