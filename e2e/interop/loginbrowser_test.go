package interop

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// With the login guide's policy for forms, users log in to an unmodified Django in Chromium. Five
// guesses per account reach it, in any spelling, at either login, and despite a signed-in session.
func TestLoginGuideWithDjango(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	python, packages := findDjango(t)
	app := harness.FreeAddr(t)
	launch(t, ".", []string{"PYTHONPATH=" + packages}, app, python, "login_django.py", app, filepath.Join(t.TempDir(), "db"))
	site := "http://" + startLoginGateways(t, 1, 1, app)[0].Addr.HTTP

	const wrong, banned = "Please enter", "Temporarily banned"
	submit := func(session, page, user, password string, status int, text string) visit {
		form := map[string]string{"username": user, "password": password}
		return visit{Session: session, Open: site + page, Submit: form, status: status, text: text}
	}
	post := func(session, user, password string, status int, text string) visit {
		form := map[string]string{"username": user, "password": password}
		return visit{Session: session, Fetch: &scriptRequest{URL: "/login/", Form: form}, status: status, text: text}
	}
	steps := []visit{
		submit("ann", "/login/", "ann", "typo", 200, wrong),
		submit("ann", "/login/", "ａｎｎ", "ann-secret", 200, "Hello, ann"), // Django normalizes the name
		submit("admin", "/admin/", "admin", "admin-secret", 200, "Site administration"),
		submit("mallory", "/login/", "mallory", "mallory-secret", 200, "Hello, mallory"),
	}
	// Django redirects a signed-in visitor without checking the password. That must not reset the count.
	signedIn := post("mallory", "admin", "guess", 200, "Hello, mallory")
	steps = append(steps,
		submit("guesser", "/login/", "admin", "guess", 200, wrong), signedIn,
		submit("guesser", "/login/", "ａdmin", "guess", 200, wrong), signedIn,
		post("guesser", " 𝐚dmin", "guess", 200, wrong), signedIn,
		submit("guesser", "/admin/", "ａｄｍｉｎ", "guess", 200, wrong), signedIn,
		submit("mallory", "/admin/", "admⅰn", "guess", 200, wrong), // the admin site checks it: Mallory is not staff
		submit("guesser", "/login/", "adｍin", "guess", 429, banned),
		post("mallory", "admin", "guess", 429, banned),
		submit("guesser", "/admin/", "admiｎ", "admin-secret", 429, banned),
		submit("ann again", "/login/", "ann", "ann-secret", 200, "Hello, ann"), // from the same address
	)
	wantVisits(t, steps...)

	_, text, err := harness.Get(t.Context(), app, "/guesses")
	if err != nil {
		t.Fatal(err)
	}
	var guesses []string
	decodeJSON(t, []byte(text), &guesses)
	if want := append([]string{"ann"}, slices.Repeat([]string{"admin"}, 5)...); !slices.Equal(guesses, want) {
		t.Errorf("Django checked wrong passwords for %q, want %q", guesses, want)
	}
}
