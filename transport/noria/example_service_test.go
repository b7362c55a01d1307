package noria_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"

	"google.golang.org/grpc"

	"github.com/noriahq/noria/transport/noria"
)

// runShop limits a service by address and by user, and passes its HTTP handler and gRPC server to serve.
func runShop(seeds []string, serve func(http.Handler, *grpc.Server) error) error {
	fleet, err := noria.Start(context.Background(), noria.Config{
		Label:  "shop",
		Join:   seeds, // such as dns://shop-gossip:7946
		Secret: os.Getenv("NORIA_SECRET"),
	})
	if errors.Is(err, noria.ErrStopped) {
		return err
	} else if err != nil {
		log.Print(err) // these rules apply per process until the node has joined
	}
	defer fleet.Close()
	limits, err := fleet.NewMiddleware(noria.MiddlewareConfig{
		Rules: []noria.Rule{
			{Name: "address", Limit: "300/m", Key: noria.ByIP(), OnOutage: noria.PerProcess},
			{Name: "user", Limit: "10/m", Key: userOf, Tiers: map[string]string{"pro": "100/m"}, Tier: tierOf, OnOutage: noria.PerProcess},
		},
		Skip: []string{"/healthz"},
	})
	if err != nil {
		return err
	}
	served := make(chan error, 1)
	go func() { served <- serve(limits.HTTP(routes(fleet)), grpc.NewServer(limits.GRPC()...)) }()
	select {
	case err := <-served:
		return err
	case <-fleet.Done(): // the node can also stop later
		return fleet.Err()
	}
}

func routes(fleet *noria.Fleet) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /orders", func(http.ResponseWriter, *http.Request) {})
	logins := fleet.NamedLimiter("login", "sliding 5 per 15m ban 15m to 1d")
	addresses := fleet.NamedLimiter("login-address", "100/15m")
	clientIP := noria.ByIP() // behind proxies, pass their networks
	mux.HandleFunc("POST /login", func(w http.ResponseWriter, r *http.Request) {
		user := strings.ToLower(strings.TrimSpace(r.PostFormValue("username")))
		ip, _ := clientIP(r) // ByIP never fails
		try := func(limit *noria.Limiter, key string, attempt func() noria.Outcome) {
			d, err := limit.TryOutcome(r.Context(), key, attempt)
			if noria.WriteRejection(w, r, d) && err != nil { // 429 over the limit; 503 if d is Degraded, or after an error
				log.Print(err)
			}
		}
		try(addresses, ip, func() noria.Outcome {
			forAddress := noria.NoOutcome // never Cleared, or attackers would log in to their own account
			try(logins, noria.Key(user, ip), func() noria.Outcome {
				switch ok, err := checkPassword(user, r.PostFormValue("password")); {
				case err != nil:
					w.WriteHeader(http.StatusServiceUnavailable)
					return noria.NoOutcome // your database is down, which is not the user's fault
				case !ok:
					w.WriteHeader(http.StatusUnauthorized)
					forAddress = noria.Counted
					return noria.Counted
				}
				return noria.Cleared
			})
			return forAddress
		})
	})
	return mux
}

// userKey is the context key under which the service's authentication stores the user.
type userKey struct{}

var anonymous = noria.ByIP()

// userOf returns the user, or the address of a client that has not logged in.
func userOf(r *http.Request) (string, error) {
	if user, ok := r.Context().Value(userKey{}).(string); ok {
		return noria.Key(user), nil
	}
	return anonymous(r)
}

func tierOf(r *http.Request) string {
	if r.Context().Value(userKey{}) == "bob" {
		return "pro"
	}
	return ""
}

func checkPassword(_, password string) (bool, error) {
	if password == "outage" {
		return false, errors.New("the database is down")
	}
	return password == "correct", nil
}

// A service with a limit per address, tiers, unlimited health checks and a login ban.
func Example_service() {
	err := runShop(nil, func(handler http.Handler, _ *grpc.Server) error {
		send := func(ctx context.Context, method, path, form string) int {
			w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, method, path, strings.NewReader(form))
			r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			handler.ServeHTTP(w, r)
			return w.Code
		}
		for _, c := range [][2]string{{"ann", "/orders"}, {"ann", "/healthz"}, {"bob", "/orders"}} {
			statuses := map[int]int{}
			for range 20 {
				statuses[send(context.WithValue(context.Background(), userKey{}, c[0]), http.MethodGet, c[1], "")]++
			}
			fmt.Println(c, statuses)
		}
		for _, password := range []string{"typo", "correct", "a", "b", "c", "d", "outage", "e", "correct"} {
			fmt.Println(password, send(context.Background(), http.MethodPost, "/login", "username=Ann&password="+password))
		}
		return nil
	})
	if err != nil {
		log.Print(err)
	}
	// Output:
	// [ann /orders] map[200:10 429:10]
	// [ann /healthz] map[200:20]
	// [bob /orders] map[200:20]
	// typo 401
	// correct 200
	// a 401
	// b 401
	// c 401
	// d 401
	// outage 503
	// e 401
	// correct 429
}
