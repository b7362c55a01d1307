package identity_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Conceal and ConcealQuery strip the gateway's API keys from a request before it is forwarded.
// Warnings returns configuration warnings.

func TestConcealStripsRepeatedKeys(t *testing.T) {
	const key = "sk-live-4f9a+8b7c.2d1e"
	escaped := url.QueryEscape(key)
	f := newFinder(t, identity.Config{
		Identities: policy.Identities{Keys: &policy.Keys{File: writeTempFile(t, "keys.yaml", []byte(keysOf(key, "kim", "secret", "tom")))}},
	})
	for name, c := range map[string]struct {
		query, wantQuery string
		sent, want       []string
	}{
		"page opened with it": {
			"key=" + escaped, "", []string{"Referer", "https://h/p?a=1&key=" + escaped}, []string{"Referer", "https://h/p?a=1"},
		},
		"what the page requests": {"", "", []string{"Referer", "https://h/p?key=" + escaped}, []string{"Referer", "https://h/p"}},
		"another page":           {"", "", []string{"Referer", "https://h/p?"}, []string{"Referer", "https://h/p?"}},
		"in the page's path":     {"key=" + escaped, "", []string{"Referer", "https://h/" + key}, nil},
		"behind a semicolon":     {"a=1;key=" + escaped + "&b=2", "a=1&b=2", nil, nil},
		"in another parameter":   {"key=" + escaped + "&next=/x/" + escaped + "&b=2", "b=2", nil, nil},
		"in both":                {"x=1&u=" + escaped + "/", "x=1", []string{"X-Api-Key", key}, nil},
		"cookies": {
			"", "", []string{"X-Api-Key", key, "Cookie", "a=1; key=" + key + "; b=2"}, []string{"Cookie", "a=1; b=2"},
		},
		"the first cookie": {"", "", []string{"X-Api-Key", key, "Cookie", "key=" + escaped + "; b=2"}, []string{"Cookie", "b=2"}},
		"protocols": {
			"", "",
			[]string{"Sec-Websocket-Protocol", "realtime, openai-insecure-api-key." + key + ", openai-beta.realtime-v1"},
			[]string{"Sec-Websocket-Protocol", "realtime, openai-beta.realtime-v1"},
		},
		"a short key in one": {"", "", []string{"Sec-Websocket-Protocol", "openai-insecure-api-key.secret"}, nil},
		"any header": {
			"", "",
			[]string{"Authorization", "Bearer " + key, "X-Original-Url", "/?key=" + escaped, "X-Other", "1"},
			[]string{"X-Other", "1"},
		},
		"one line of several": {
			"", "", []string{"X-Api-Key", key, "X-A", "1", "X-A", "<" + key + ">", "X-A", "2"}, []string{"X-A", "1", "X-A", "2"},
		},
		"none": {
			"a=1;b=%zz&c", "a=1;b=%zz&c",
			[]string{"Cookie", "a=1;b=2 ", "X-Other", "100%"},
			[]string{"Cookie", "a=1;b=2 ", "X-Other", "100%"},
		},
	} {
		r := request(c.sent...)
		was := r.Header
		r.URL = &url.URL{RawQuery: c.query}
		f.ConcealQuery(r)
		out := r.Header.Clone()
		f.Conceal(r, out)
		if diff := cmp.Diff(request(c.want...).Header, out); diff != "" || r.URL.RawQuery != c.wantQuery {
			t.Errorf("%s: the query becomes %q, want %q; headers (-want +got):\n%s", name, r.URL.RawQuery, c.wantQuery, diff)
		}
		if diff := cmp.Diff(request(c.sent...).Header, was); diff != "" {
			t.Errorf("%s: the original request was changed (-want +got):\n%s", name, diff)
		}
	}
}

// Bare "noria config hash-key" output is valid. So is a blank file, with a warning.
func TestKeyFileForms(t *testing.T) {
	entries := strings.TrimPrefix(keysOf("secret", "kim"), "keys:\n")
	for text, blank := range map[string]bool{
		entries: false, "keys:\n" + entries: false, "keys: []": false, "[]": false,
		"": true, "keys:": true, "keys:\n  # - none\n": true, "# none\n": true,
	} {
		f := newFinder(t, identity.Config{
			Identities: policy.Identities{Keys: &policy.Keys{File: writeTempFile(t, "keys.yaml", []byte(text))}},
		})
		if got := strings.Join(f.Warnings(), "\n"); strings.Contains(got, "keys.yaml has no entries") != blank {
			t.Errorf("%q: the warnings are %q, want one of a blank file: %t", text, got, blank)
		}
		if got, want := authenticates(t, f, "secret"), strings.Contains(text, "kim"); got != want {
			t.Errorf("%q: the key is known: %t, want %t", text, got, want)
		}
	}
}

// browserRequest carries its key only once.
func browserRequest(t testing.TB) (*identity.Finder, *http.Request) {
	f, all := sampleRequests(t)
	r := all["x-api-key"]
	r.URL = &url.URL{RawQuery: "page=2&sort=name"}
	for name, line := range map[string]string{
		"Accept":          "text/html,application/xhtml+xml,image/svg+xml;q=0.9,*/*;q=0.8",
		"Accept-Encoding": "gzip, deflate, br", "Accept-Language": "en",
		"User-Agent":   "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0",
		"Cookie":       "session=0123456789abcdef0123456789abcdef; theme=dark",
		"Content-Type": "application/json", "Referer": "https://shop.example.com/orders",
	} {
		r.Header.Set(name, line)
	}
	return f, r
}

func TestConcealQueryDoesNotAllocate(t *testing.T) {
	testtier.SkipUnderRace(t)
	f, r := browserRequest(t)
	allocatesNothing(t, "ConcealQuery", func() { f.ConcealQuery(r) })
}

func BenchmarkConcealQuery(b *testing.B) {
	f, r := browserRequest(b)
	b.ReportAllocs()
	for b.Loop() {
		f.ConcealQuery(r)
	}
}
