package noria_test

import (
	"context"
	"fmt"
	"log"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/transport/noria"
)

// Five wrong passwords ban a user at one address.
func ExampleLimiter_TryAndClear() {
	fleet, err := noria.Start(context.Background(), noria.Config{Listen: "127.0.0.1:0", Node: cluster.Config{Label: "orders"}})
	if err != nil {
		log.Fatal(err)
	}
	defer fleet.Close()
	checkPassword := func(_, password string) bool { return password == "correct" }

	logins := fleet.NamedLimiter("login", "sliding 5 per 15m ban 15m to 1d")
	login := func(ctx context.Context, user, password, ip string) (ok bool, retryAfter time.Duration, err error) {
		d, err := logins.TryAndClear(ctx, limiter.Key(strings.ToLower(user), ip), func() (failed bool) {
			ok = checkPassword(user, password)
			return !ok
		})
		return ok, d.RetryAfter, err // respond with 429 if retryAfter > 0
	}

	for _, password := range []string{"typo", "correct", "a", "b", "c", "d", "e", "correct"} {
		ok, retryAfter, err := login(context.Background(), "Ann", password, "192.0.2.1")
		fmt.Println(password, ok, retryAfter.Round(time.Minute), err)
	}
	// Output:
	// typo false 0s <nil>
	// correct true 0s <nil>
	// a false 0s <nil>
	// b false 0s <nil>
	// c false 0s <nil>
	// d false 0s <nil>
	// e false 0s <nil>
	// correct false 15m0s <nil>
}
