package target

import (
	"math/rand/v2"
	"net/url"
	"path"
	"slices"
	"strings"
	"testing"
)

func parse(t testing.TB, target string) *url.URL {
	t.Helper()
	u, err := url.ParseRequestURI(target)
	if err != nil {
		t.Fatal(err)
	}
	return u
}

func TestPathsWithoutDotSegmentsHaveNoReadings(t *testing.T) {
	for _, target := range []string{
		"/", "//a//b/", "/a.b/.c/d./.../..e", "/.well-known/x", "/a;../b", "/a?x=/../", "/100%25", "/https%253A%252F%252Fa.example%252Fb",
		`/a\b%5C;x%2F%20`, "/..%C3%A9",
	} {
		if r := ReadingsOf(parse(t, target)); r != nil {
			t.Errorf("%s has the readings %q", target, r.Paths)
		}
	}
}

// Servers also find a dot segment between backslashes, and inside what some trim function removes.
func TestDisguisedDotSegmentsHaveReadings(t *testing.T) {
	for _, target := range []string{`/a\..\b`, "/a/..%20/b", "/a/%C2%A0../b", "/a/..%7F/b", "/a/..%EF%BB%BF/b"} {
		if r := ReadingsOf(parse(t, target)); r == nil || !slices.Contains(r.Paths, "/b") {
			t.Errorf("%s has %+v, want /b among its readings", target, r)
		}
	}
}

// A server may decode any character of a dot segment, once or twice, before it strips parameters.
func TestEncodedDotSegmentsHaveReadings(t *testing.T) {
	for _, separator := range []string{"/", "%2F", `\`, "%5C"} {
		for _, dots := range []string{"..", "%2e%2E", ".%252e"} {
			for _, parameter := range []string{"", ";x", "%3Bx", "%253bx"} {
				target := "/a" + separator + dots + parameter + "/b"
				if r := ReadingsOf(parse(t, target)); r == nil || !r.IsIncomplete && !slices.Contains(r.Paths, "/b") {
					t.Errorf("%s has %+v, want /b among its readings", target, r)
				}
			}
		}
	}
}

// http.StripPrefix may leave a relative path, which has the route of / in every reading.
func TestRelativePathHasNoReadings(t *testing.T) {
	if r := ReadingsOf(&url.URL{Path: "a/../b"}); r != nil {
		t.Errorf("the readings are %q", r.Paths)
	}
}

func TestReadings(t *testing.T) {
	for target, want := range map[string]Readings{
		"/a/b/../c":           {Paths: []string{"/a/b/../c", "/a/c"}, Depth: 1},
		"/a/%2E%2e/c":         {Paths: []string{"/a/../c", "/c"}, Depth: 0},
		"/a//../c":            {Paths: []string{"/a//../c", "/a/c", "/c"}, Depth: 0},
		"/a%2Fb/../c":         {Paths: []string{"/a/b/../c", "/c", "/a/c"}, Depth: 0},
		"/%25%32%65%252e/%61": {Paths: []string{"/%2e%2e/a", "/../a", "/a"}, Depth: -1},
	} {
		got := ReadingsOf(parse(t, target))
		if got == nil || !slices.Equal(got.Paths, want.Paths) || got.Depth != want.Depth || got.IsIncomplete {
			t.Errorf("%s has %+v, want %+v", target, got, want)
		}
	}
}

// The readings include what plain models of real servers make of a path, also one behind another.
func TestReadingsCoverServers(t *testing.T) {
	decode := func(p string) string { return strings.NewReplacer("%2e", ".", "%2f", "/", "%5c", `\`).Replace(p) }
	rfc := func(p string) string {
		return (&url.URL{}).ResolveReference(&url.URL{Path: p}).Path
	}
	servers := []func(string) string{
		func(p string) string { return p },
		path.Clean,
		func(p string) string { return path.Clean(decode(p)) },
		func(p string) string { return rfc(strings.NewReplacer("%2e", ".", `\`, "/").Replace(p)) },
		func(p string) string { return path.Clean(decode(strings.ReplaceAll(p, ";x", ""))) },
	}
	random, complete := rand.New(rand.NewPCG(1, 1)), 0
	pick := func(of ...string) string { return of[random.IntN(len(of))] }
	for range 500 {
		target := "/z"
		for range 1 + random.IntN(3) {
			target += pick("/", "/", "/", "//", "%2f") + pick("a", "b", "c", ".", "..", "..", "%2e%2e", "..;x")
		}
		r := ReadingsOf(parse(t, target))
		if r == nil || r.IsIncomplete {
			continue
		}
		complete++
		for _, proxy := range servers {
			for _, server := range servers {
				read := path.Clean(Literal(decode(server(proxy(target)))).Path)
				if !slices.ContainsFunc(r.Paths, func(p string) bool { return path.Clean(Literal(p).Path) == read }) &&
					!strings.Contains(target, ";x") { // stripping parameters alone is a spelling, not a reading
					t.Errorf("%s may be read as %s, which is not among %q", target, read, r.Paths)
				}
			}
		}
	}
	if complete < 300 {
		t.Errorf("only %d of 500 paths have complete readings", complete)
	}
}

// The bound on readings only stops further work, so a path whose last spelling exceeds it is complete.
func TestLastSpellingMayExceedBound(t *testing.T) {
	if r := ReadingsOf(parse(t, "/b/x/%252e.//%2e./.%2e;x/v2/x")); r.IsIncomplete || len(r.Paths) <= maxReadings {
		t.Errorf("%d readings, incomplete: %t", len(r.Paths), r.IsIncomplete)
	}
}

func TestWorkIsBounded(t *testing.T) {
	for _, target := range []string{
		`/a/../b/%2e%2e/c%2F..%2Fd\..\e%5C..%5Cf/..;/g/%252e%252e/h//../i/..%20/j`,
		`/shop/orders/api/.%252e/users/..%20/a\b/%252e.%20`,
		"/a/%2e%2e" + strings.Repeat("/b", int(maxWork)/4),
	} {
		if r := ReadingsOf(parse(t, target)); !r.IsIncomplete || len(r.Paths) > maxReadings+2 {
			t.Errorf("%.80s has %d readings, incomplete: %t", target, len(r.Paths), r.IsIncomplete)
		}
	}
}

func BenchmarkReadings(b *testing.B) {
	for name, target := range map[string]string{
		"ordinary": "/v1/users/42/avatar.png",
		"plain":    "/v1/users/../avatar.png",
		"hostile":  `/a/../b/%2e%2e/c%2F..%2Fd\..\e%5C..%5Cf/..;/g/%252e%252e/h//../i/..%20/j` + strings.Repeat("/k", 500),
		"long":     strings.Repeat("/%252e", 40_000),
	} {
		u := parse(b, target)
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				ReadingsOf(u)
			}
		})
	}
}

// A path that cleaning changes has readings, and Literal keeps every segment.
func FuzzReadings(f *testing.F) {
	for _, target := range []string{"/a/../b", "/%2e", `/a\..;x%2F%252e%00`, "/;/../%20"} {
		f.Add(target)
	}
	f.Fuzz(func(t *testing.T, target string) {
		u, err := url.ParseRequestURI(target)
		if err != nil || !strings.HasPrefix(u.Path, "/") {
			t.Skip()
		}
		r, literal := ReadingsOf(u), path.Clean(Literal(u.Path).Path)
		if r == nil && literal != path.Clean(u.Path) {
			t.Errorf("%q has no readings", target)
		}
		if names := func(p string) int { return len(strings.FieldsFunc(p, func(r rune) bool { return r == '/' })) }; names(literal) != names(u.Path) {
			t.Errorf("%q is literally %q", target, literal)
		}
	})
}
