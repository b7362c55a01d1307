package noria_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/noria"
)

// Five wrong passwords ban a user at one address.
func ExampleLimiter_TryOutcome() {
	fleet, err := noria.Start(context.Background(), noria.Config{Listen: "127.0.0.1:0", Node: cluster.Config{Label: "orders"}})
	if err != nil {
		log.Fatal(err)
	}
	defer fleet.Close()
	checkPassword := func(_, password string) (bool, error) {
		if password == "outage" {
			return false, errors.New("the database is down")
		}
		return password == "correct", nil
	}

	logins := fleet.NamedLimiter("login", "sliding 5 per 15m ban 15m to 1d")
	clientIP := middleware.ByIP() // behind proxies, pass their networks
	login := func(w http.ResponseWriter, r *http.Request) {
		user := strings.ToLower(strings.TrimSpace(r.PostFormValue("username")))
		ip, _ := clientIP(r) // ByIP never fails
		status := http.StatusServiceUnavailable
		d, err := logins.TryOutcome(r.Context(), limiter.Key(user, ip), func() bucket.Outcome {
			switch ok, err := checkPassword(user, r.PostFormValue("password")); {
			case err != nil:
				return bucket.NoOutcome // your database is down, which is not the user's fault
			case !ok:
				status = http.StatusUnauthorized
				return bucket.Counted
			}
			status = http.StatusOK
			return bucket.Cleared
		})
		if err == nil && !d.Allowed && !d.Degraded { // Degraded is an outage of the cluster
			status = http.StatusTooManyRequests
			w.Header().Set("Retry-After", fmt.Sprint(math.Ceil(d.RetryAfter.Seconds())))
		}
		w.WriteHeader(status)
	}

	for _, password := range []string{"typo", "correct", "a", "b", "c", "d", "outage", "e", "correct"} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/login", strings.NewReader("username=Ann&password="+password))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		login(w, r)
		fmt.Println(password, w.Code)
	}
	// Output:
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
