package console

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/cluster/clustertest"
)

func TestMoneyKeyIsShownInDollars(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, err := New(Config{Node: clustertest.Start(t, "a").Node("a"), Admin: func(*http.Request) bool { return true }})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		const check = `,"limit":"quota 100_000_000","cost":"7.000000001"`
		for _, step := range []struct{ path, more, want string }{
			{"key", "", `"shown":"team: acme"`},
			{"check", check, `"remaining":"99999992.999999999"`},
			{"key", "", `"burst":"100000000.00"`},
			{"key", "", `"cost":"7.000000001"`},
			{"check", `,"limit":"quota 5","cost":1e3`, "not a valid dollar amount"},
		} {
			r, w := httptest.NewRequest(http.MethodPost, "/console/"+step.path,
				strings.NewReader(`{"key":"4$team4:acme"`+step.more+"}")), httptest.NewRecorder()
			r.Header.Set("Content-Type", "application/json")
			c.ServeHTTP(w, r)
			rest := regexp.MustCompile(`_ns":\d+|\.\d+`).ReplaceAllString(w.Body.String(), "")
			if !strings.Contains(w.Body.String(), step.want) || regexp.MustCompile(`\d{10}`).MatchString(rest) {
				t.Errorf("%s returns %s, want %s and no billionths", step.path, w.Body, step.want)
			}
		}
	})
}
