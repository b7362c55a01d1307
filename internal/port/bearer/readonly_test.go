package bearer_test

import (
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/port/bearer"
	"github.com/noriahq/noria/internal/watch"
)

const reader = "readers-token-0123456789"

// A misspelled read-only must not create an admin token.
func TestParseReadOnly(t *testing.T) {
	all, err := bearer.Parse([]byte("root " + admin + "\nsue " + reader + " read-only\r\nread-only " + digest(alice) + " read-only\n"))
	if err != nil || len(all) != 3 || all[0].ReadOnly || !all[1].ReadOnly || !all[2].ReadOnly {
		t.Errorf("Parse = %+v, %v, want an admin and two readers", all, err)
	}
	for _, rest := range []string{"readonly", "READ-ONLY", "read-only read-only", "# read-only"} {
		if _, err := bearer.Parse([]byte("sue " + reader + " " + rest)); err == nil ||
			!strings.Contains(err.Error(), "optionally followed by read-only") {
			t.Errorf("with %q after the token, Parse returns %v", rest, err)
		}
	}
}

// sendThrough returns the response and, if g admitted it, the request.
func sendThrough(g bearer.Guard, token string) (w *httptest.ResponseRecorder, admitted *http.Request) {
	g.Refuse = func(w http.ResponseWriter, _ *http.Request, err error) {
		w.WriteHeader(failure.Of(err).Status)
	}
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)
	r.Header.Set(bearer.Header, token)
	g.Wrap(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { admitted = r })).ServeHTTP(w, r)
	return w, admitted
}

func TestReadOnlyTokenRequiresReaders(t *testing.T) {
	tokens := tokensOf(t, "sue "+reader+" read-only")
	if name, ok := tokens.Name(reader); ok {
		t.Errorf("Name = %q, so programs that know no such tokens would admit it", name)
	}
	for name, g := range map[string]bearer.Guard{
		"as an admin's":    {Admin: tokens},
		"at an open route": {Admin: tokens, Open: func(*http.Request) bool { return true }},
		"as a caller's":    {Tokens: tokens, Readers: true},
	} {
		if w, r := sendThrough(g, reader); r != nil || w.Code != http.StatusForbidden || w.Header().Get("WWW-Authenticate") != "" {
			t.Errorf("%s: status %d, header %v, want 403 without a challenge", name, w.Code, w.Header())
		}
	}
	w, r := sendThrough(bearer.Guard{Admin: tokens, Readers: true}, reader)
	if r == nil {
		t.Fatalf("a guard with Readers returns %d", w.Code)
	}
	if name, isReadOnly, ok := bearer.Operator(r); name != "sue" || !isReadOnly || !ok || bearer.Admin(r) {
		t.Errorf("Operator = %q, %v, %v and Admin = %v, want sue, who only reads", name, isReadOnly, ok, bearer.Admin(r))
	}
}

// An in-flight request loses admin rights when its token becomes read-only.
func TestAdminBecomesReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := writeTokenFile(t, "root "+admin)
		tokens, err := bearer.New(path, nil)
		if err != nil {
			t.Fatal(err)
		}
		go func() { _ = tokens.Run(t.Context()) }()
		_, r := sendThrough(bearer.Guard{Admin: tokens}, admin)
		if r == nil || !bearer.Admin(r) {
			t.Fatal("the token has no admin rights")
		}
		if err := os.WriteFile(path, []byte("root "+admin+" read-only"), 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * watch.Every)
		if _, isReadOnly, ok := bearer.Operator(r); bearer.Admin(r) || !isReadOnly || !ok {
			t.Errorf("Admin = %v, Operator = %v, %v, want a reader", bearer.Admin(r), isReadOnly, ok)
		}
	})
}
