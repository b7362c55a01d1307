package gateway_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/middleware/rules"
)

const (
	urlEncoded = "application/x-www-form-urlencoded"
	formPolicy = `
limits: {remove: {limit: 999/s}, closed: {limit: deny}}
routes:
  site: {upstreams: 'http://up', read_timeout: 10s}
  items: {path: /items, methods: [DELETE], upstreams: 'http://up', limits: [remove]}
  small: {path: /small, methods: [DELETE], upstreams: 'http://up', max_body: 1KiB}
  medium: {path: /medium, methods: [DELETE], upstreams: 'http://up', max_body: 100KiB}
  closed: {path: /closed, methods: [DELETE], upstreams: 'http://up', limits: [closed]}
  exact: {path: /exact, methods: [DELETE], upstreams: 'http://up', loose: false, limits: [closed]}
`
)

// echoWholeBody responds only to a complete body.
func echoWholeBody(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		w.WriteHeader(http.StatusTeapot)
		return
	}
	_, _ = w.Write(body)
}

// A formSender is one way to send a body.
type formSender struct {
	name      string
	client    *http.Client
	isChunked bool
	expect    string
}

func (r *fixture) formSenders() []formSender {
	patient := &http.Transport{DialContext: r.dial, ExpectContinueTimeout: time.Hour}
	r.t.Cleanup(patient.CloseIdleConnections)
	return []formSender{
		{name: "HTTP/1", client: r.client},
		{name: "chunked", client: r.client, isChunked: true},
		{name: "Expect", client: &http.Client{Transport: patient}, expect: "100-continue"},
		{name: "HTTP/2", client: r.http2()},
		{name: "HTTP/2 without a length", client: r.http2(), isChunked: true},
	}
}

func (s formSender) post(r *fixture, path, kind, body string) (*http.Response, string) {
	r.t.Helper()
	req := r.request("POST", path, body)
	for name, value := range map[string]string{"Content-Type": kind, "Expect": s.expect} {
		if value != "" {
			req.Header.Set(name, value)
		}
	}
	if s.isChunked {
		req.ContentLength = -1
	}
	res, err := s.client.Do(req)
	if err != nil {
		r.t.Fatalf("%s: %v", s.name, err)
	}
	defer res.Body.Close()
	got, _ := io.ReadAll(res.Body) // the caller compares it
	return res, string(got)
}

// The gateway and policy middleware find _method in the first 64 KiB of a form, and pass any body on unchanged.
func TestFormMethodAddsGuards(t *testing.T) {
	const multipart = "multipart/form-data; boundary=b"
	part := func(name, value string) string {
		return fmt.Sprintf("--b\r\nContent-Disposition: form-data; name=%q\r\n\r\n%s\r\n", name, value)
	}
	large := strings.Repeat("x", 70<<10)
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, formPolicy, hosts{"up": http.HandlerFunc(echoWholeBody)})
		limits, err := rules.OpenBytes(t.Context(), r.node, "noria.yaml", []byte(formPolicy))
		if err != nil {
			t.Fatal(err)
		}
		limit, _ := middleware.HTTP(middleware.Config{Checker: r.node}, limits.StrictLimits)
		service := &http.Transport{DialContext: serve(t, &http.Server{Handler: limit(http.HandlerFunc(echoWholeBody))})}
		for _, s := range append(r.formSenders(), formSender{name: "middleware", client: &http.Client{Transport: service}}) {
			for _, c := range []struct{ name, kind, body, want string }{
				{"plain", urlEncoded, "a=1&_method=DELETE", "200 remove"},
				{"escaped", urlEncoded, "%5Fmethod=d%65lete", "200 remove"},
				{"without a type", "", "_method=DELETE", "200 remove"},
				{"two methods", urlEncoded, "_method=PUT&_method=DELETE", "200 remove"},
				{"malformed", urlEncoded, "%zz=%&&=\xff&_method=DELETE", "200 remove"},
				{"large", urlEncoded, "_method=DELETE&a=" + large, "200 remove"},
				{"multipart", multipart, part("a", "1") + part("_method", "DELETE") + "--b--\r\n", "200 remove"},
				{"large multipart without an end", multipart, part("_method", "DELETE") + part("a", large), "200 remove"},
				{"byte order mark", urlEncoded, "\uFEFF_method=DELETE", "200 remove"},
				{"UTF-16", multipart, strings.Replace(part("_method", "D\x00"), "\r\n", "\r\nContent-Type: text/plain; charset=utf-16le\r\n", 1), "200 remove"},
				{"upload of a form", multipart, part("notes", "a=1&_method=DELETE&b=1") + "--b--\r\n", "200"},
				{"ordinary", urlEncoded, "method=DELETE&a=_method", "200"},
				{"another method", urlEncoded, "_method=PUT", "200"},
				{"not multipart at all", multipart, "\x00\xff--", "200"},
				{"beyond the prefix", urlEncoded, "a=" + large + "&_method=DELETE", "200"},
				{"no form", "text/plain", "_method=DELETE", "200"},
			} {
				if res, got := s.post(r, "/items/7", c.kind, c.body); charged(res) != c.want || got != c.body {
					t.Errorf("%s, %s: %s with %d bytes: %.100q, want %s with %d", s.name, c.name, charged(res), len(got), got, c.want, len(c.body))
				}
			}
		}
	})
}

// A form meets the denials and the max_body of the route that it names, and no other form does.
func TestFormMethodRejections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, formPolicy, hosts{"up": http.HandlerFunc(echoWholeBody)})
		for _, s := range r.formSenders() {
			for _, c := range []struct {
				path, method string
				size, want   int
			}{
				{"/closed", "DELETE", 100, 403},
				{"/closed", "DELETE", 300 << 10, 403},
				{"/exact", "DELETE", 100, 200},
				{"/small", "DELETE", 1 << 10, 200},
				{"/small", "DELETE", 1<<10 + 1, 413},
				{"/small", "PUT", 1<<10 + 1, 200},
				{"/medium", "DELETE", 100 << 10, 200},
				{"/medium", "DELETE", 100<<10 + 1, 413},
			} {
				body := ("_method=" + c.method + "&a=" + strings.Repeat("x", c.size))[:c.size]
				if res, got := s.post(r, c.path, urlEncoded, body); res.StatusCode != c.want || c.want == http.StatusOK && got != body {
					t.Errorf("%s, %+v: %d %.200s", s.name, c, res.StatusCode, got)
				}
			}
		}
		if log := r.log.String(); strings.Contains(log, "upstream") {
			t.Errorf("logged %s", log)
		}
	})
}

// A form that stalls or breaks during the search gets the same response as without a search.
func TestBrokenFormIsClientError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, formPolicy, hosts{"up": http.HandlerFunc(echoWholeBody)})
		for _, path := range []string{"/page", "/items"} {
			res, text := r.raw("POST " + path + " HTTP/1.1\r\nTransfer-Encoding: chunked\r\nHost: gateway\r\n\r\ne\r\n_method=DELETE\r\nno length\r\n")
			if res.StatusCode != http.StatusBadRequest || !strings.Contains(text, "truncated or malformed") {
				t.Errorf("%s, malformed: %d %s, want 400", path, res.StatusCode, text)
			}
			for version, client := range []*http.Client{r.client, r.http2()} {
				body := &slowBody{piece: "_method=DELETE&", left: 1, stall: true, closed: make(chan struct{})}
				req, began := r.request("POST", path, "", "Content-Type", urlEncoded), time.Now()
				req.Body, req.ContentLength = body, -1
				res, err := client.Do(req)
				if err != nil {
					t.Fatal(err)
				}
				_, _ = body.Close(), res.Body.Close()
				if took := time.Since(began); res.StatusCode != http.StatusRequestTimeout || took < 10*time.Second || took > 13*time.Second {
					t.Errorf("%s, stalled over HTTP/%d: %d after %v, want 408 after the read_timeout", path, version+1, res.StatusCode, took)
				}
			}
		}
		if log := r.log.String(); strings.Contains(log, "upstream") {
			t.Errorf("logged %s", log)
		}
	})
}

// The gateway waits for a body only if that could add a guard.
func TestFormIsReadOnlyIfMethodMatters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
limits: {closed: {limit: deny}}
routes:
  site: {upstreams: 'http://up', limits: [closed]}
  items: {path: /items, methods: [DELETE], upstreams: 'http://up'}
  exact: {path: /exact, methods: [DELETE], upstreams: 'http://up', loose: false}
`, nil)
		for _, c := range []struct {
			request, kind string
			size, want    int
		}{
			{"POST /items", urlEncoded, 100, 100},
			{"POST /items", urlEncoded, 1 << 30, 413},
			{"POST /items", "application/json", 100, 403},
			{"PUT /items", urlEncoded, 100, 403},
			{"POST /page", urlEncoded, 100, 403},
			{"POST /exact", urlEncoded, 100, 403},
		} {
			conn, err := r.dial(t.Context(), "", "")
			if err != nil {
				t.Fatal(err)
			}
			_, _ = fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: gateway\r\nExpect: 100-continue\r\nContent-Type: %s\r\nContent-Length: %d\r\n\r\n",
				c.request, c.kind, c.size)
			if line, _ := bufio.NewReader(conn).ReadString('\n'); !strings.HasPrefix(line, fmt.Sprint("HTTP/1.1 ", c.want)) {
				t.Errorf("%+v: the first response is %q", c, line)
			}
			_ = conn.Close()
		}
	})
}

// A queued form meets the guards of the policy that is active at its turn, whether or not the previous one searched it.
func TestReadmittedFormKeepsBody(t *testing.T) {
	policyFor := func(method string) string {
		return `
limits: {slots: {unit: concurrency, limit: 1}, remove: {limit: 99/s, when: '` + method + `'}}
schedulers: {s: {limits: [slots]}}
routes: {r: {scheduler: s, limits: [remove], headers: {X-For: up}, upstreams: 'http://up', read_timeout: 500ms}}`
	}
	const searches, ignores = `method == "DELETE"`, `path == "/other"`
	for _, c := range [][2]string{{searches, searches}, {ignores, searches}, {searches, ignores}} {
		for _, size := range []int{10, 1<<20 + 1} { // only the first is buffered while it waits
			synctest.Test(t, func(t *testing.T) {
				up, form := &recordingServer{t: t, name: "up"}, "_method=DELETE&a="+strings.Repeat("x", size)
				r := newFixture(t, policyFor(c[0]), hosts{"up": up})
				var all sync.WaitGroup
				all.Go(func() { r.do("GET", "/", "") })
				synctest.Wait()
				all.Go(func() {
					res, _ := r.do("POST", "/", form, "Content-Type", urlEncoded)
					if got := charged(res); res.StatusCode != http.StatusOK || strings.Contains(got, "remove") != (c[1] == searches) {
						t.Errorf("%q, %d bytes: %s", c, size, got)
					}
				})
				synctest.Wait()
				if err := r.gateway.Use(parse(t, policyFor(c[1]))); err != nil {
					t.Fatal(err)
				}
				all.Wait()
				if !slices.Equal(up.bodies, []string{"", form}) {
					t.Errorf("%q, %d bytes: the upstream got %.40q", c, size, up.bodies)
				}
			})
		}
	}
}
