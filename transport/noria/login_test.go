package noria_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/transport/noria/noriatest"
)

// The guide's login stops an address that tries one password on many accounts, even if it also logs in
// to its own. Only checked passwords that are wrong count, and only against that address.
func TestGuideLoginStopsSpraying(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		handler := routes(noriatest.Start(t))
		login := func(address, user, password string) int {
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/login", strings.NewReader("username="+user+"&password="+password))
			r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			r.RemoteAddr = address + ":1234"
			handler.ServeHTTP(w, r)
			return w.Code
		}
		got := map[string]int{}
		for i := range 150 {
			user := fmt.Sprint("user", i)
			got[fmt.Sprint("spray ", login("192.0.2.1", user, "guess"))]++
			login("192.0.2.1", "attacker", "correct")
			got[fmt.Sprint("office, banned user ", login("192.0.2.2", "ann", "typo"))]++
			got[fmt.Sprint("office, outage ", login("192.0.2.2", user, "outage"))]++
			got[fmt.Sprint("office ", login("192.0.2.2", user, "correct"))]++
		}
		want := map[string]int{
			"spray 401": 100, "spray 429": 50,
			"office, banned user 401": 5, "office, banned user 429": 145, "office, outage 503": 150, "office 200": 150,
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("responses (-want +got):\n%s", diff)
		}
	})
}
