package gateway

import (
	"net/url"
	"path"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/admit/target"
)

// pathAfter returns the rest of the same path for every spelling of the prefix.
func FuzzPathAfter(f *testing.F) {
	for _, p := range []string{"/a/b", "/a//b/c%2Fd", "//%61/b//c/./d", "/a%2Fb/c", "/a/b/c/d/../.."} {
		f.Add(p)
	}
	const prefix = "/a/b"
	f.Fuzz(func(t *testing.T, escaped string) {
		plain, err := url.PathUnescape(escaped)
		whole := path.Clean(plain)
		if err != nil || !strings.HasPrefix(escaped, "/") || whole != prefix && !strings.HasPrefix(whole, prefix+"/") {
			t.Skip() // not a path of the route
		}
		if r := target.ReadingsOf(&url.URL{Path: plain, RawPath: escaped}); r != nil &&
			(r.Depth < strings.Count(prefix, "/") || !strings.HasPrefix(path.Clean(target.Literal(plain).Path), prefix+"/")) {
			t.Skip() // the gateway rejects it
		}
		rest := pathAfter(escaped, prefix)
		got, err := url.PathUnescape(rest)
		if err != nil || rest != "" && !strings.HasPrefix(rest, "/") || path.Clean(prefix+got) != whole {
			t.Errorf("after %s in %q is %q (%v)", prefix, escaped, rest, err)
		}
	})
}
