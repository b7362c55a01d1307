package admit

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"golang.org/x/net/http/httpguts"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/internal/policy"
)

var (
	headerRoute = &policy.Route{IdentityHeaders: map[string]string{"X-Caller-Id": "identity.id"}}
	withHeader  = &policy.Policy{IdentityHeaders: []string{"X-Caller-Id"}}
)

// Every ID arrives unchanged, and says whether it is a namesake's.
func TestIDsRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		id := rapid.OneOf(rapid.StringN(1, 8, -1), rapid.StringMatching(`[~% a\r\n]{1,4}`)).Draw(t, "id")
		caller, h := &policy.Caller{ID: id, Namesake: rapid.Bool().Draw(t, "namesake")}, http.Header{}
		ReplaceCallerHeaders(h, withHeader, headerRoute, caller)
		sent := h.Get("X-Caller-Id")
		encoded, isNamesake := strings.CutPrefix(strings.TrimSpace(sent), "~")
		if got, _ := url.PathUnescape(encoded); got != id || isNamesake != caller.Namesake || !httpguts.ValidHeaderFieldValue(sent) {
			t.Fatalf("%+v is sent as %q", caller, sent)
		}
	})
}

func TestEverySpellingIsRemoved(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		name := rapid.StringMatching("[xX][-_.!~*+][cC][aA]ller[-_.!~*+][iI][dD]").Draw(t, "name")
		h := http.Header{name: {"root"}, "X-Caller-Ids": {"kept"}}
		if ReplaceCallerHeaders(h, withHeader, new(policy.Route), nil); len(h) != 1 || h.Get("X-Caller-Ids") != "kept" {
			t.Fatalf("the upstream gets %v", h)
		}
	})
}
