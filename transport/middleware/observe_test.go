package middleware_test

import (
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/transport/middleware"
)

// ByStatus counts only some response statuses, such as failed logins, and clears the count on
// success.

// A notifyingWriter has an optional interface that gin asserts without a check.
type notifyingWriter struct{ *httptest.ResponseRecorder }

func (notifyingWriter) CloseNotify() <-chan bool { return nil }

func TestByStatusIsInvisible(t *testing.T) {
	uploads := t.TempDir()
	t.Setenv("TMPDIR", uploads)
	synctest.Test(t, func(t *testing.T) {
		limit, _ := middleware.HTTP(middleware.Config{Checker: clustertest.Start(t, "a").Node("a")}, oneFailure("login"))
		router := http.NewServeMux()
		router.HandleFunc("POST /files/{name}", func(w http.ResponseWriter, r *http.Request) {
			_, notifies := w.(interface{ CloseNotify() <-chan bool })
			_, hijacks := w.(http.Hijacker)
			if err := r.ParseMultipartForm(1); err != nil || !notifies || hijacks {
				t.Errorf("error %v, CloseNotify %v, Hijack %v; want the interfaces of the original writer", err, notifies, hijacks)
			}
			w.WriteHeader(http.StatusCreated)
		})
		r := httptest.NewRequest(http.MethodPost,
			"/files/a?b=c", strings.NewReader("--b\r\nContent-Disposition: form-data; name=f; filename=f\r\n\r\ntext\r\n--b--\r\n"))
		r.Header.Set("Content-Type", "multipart/form-data; boundary=b")
		limit(router).ServeHTTP(notifyingWriter{httptest.NewRecorder()}, r)
		if r.Pattern != "POST /files/{name}" || r.PathValue("name") != "a" || r.Form.Get("b") != "c" ||
			r.MultipartForm == nil || r.Context().Err() != nil {
			t.Fatalf("the outer handler sees %+v", r)
		}
		err := r.MultipartForm.RemoveAll() // as the server does
		if left, _ := os.ReadDir(uploads); err != nil || len(left) > 0 {
			t.Errorf("files %v are left: %v", left, err)
		}
	})
}

func TestByStatusWarnsIfPageClears(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		c := middleware.Config{Checker: clustertest.Start(t, "a").Node("a"), Log: slog.New(slog.NewTextHandler(&log, nil))}
		limit, _ := middleware.HTTP(c, oneFailure("login"))
		page := limit(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "ok") }))
		for i, method := range []string{http.MethodPost, http.MethodGet, http.MethodGet} {
			page.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(method, "/", nil))
			if got := strings.Count(log.String(), "a page view cleared"); got != min(i, 1) {
				t.Errorf("request %d: %d warnings: %s", i, got, &log)
			}
		}
	})
}

func TestByHashedHeaderHidesTheValue(t *testing.T) {
	limits := middleware.PerKey("api", bucket.Limit{Burst: 1}, middleware.ByHashedHeader("x-api-key", middleware.ByIP()))
	for value, want := range map[string]string{
		"secret": middleware.HashValue("secret"), "192.0.2.1": middleware.HashValue("192.0.2.1"), "": "192.0.2.1",
	} {
		r := httptest.NewRequest(http.MethodGet, "/", nil)
		r.Header.Set("X-Api-Key", value)
		if met, err := limits(r); err != nil || met[0].Request.Key != middleware.Key("api", want) ||
			strings.Contains(met[0].Request.Key, "secret") {
			t.Errorf("%q: %+v, %v; want the key %q", value, met, err, want)
		}
	}
}

// If every hop is trusted, the key is the entry that the client wrote, even behind a proxy.
func TestTrustingEveryHopIsAnError(t *testing.T) {
	for network, isValid := range map[string]bool{
		"0.0.0.0/0": false, "::/0": false, "128.0.0.0/1": false, "10.0.0.0/0": false, "::ffff:0:0/96": false,
		"10.0.0.0/8": true, "fc00::/7": true, "104.16.0.0/13": true,
	} {
		for _, header := range []string{"", "forwarded"} {
			_, err := middleware.IPConfig{TrustedProxies: []string{network}, Header: header}.KeyFunc()
			if (err == nil) != isValid || err != nil && (!errors.Is(err, middleware.ErrConfig) || !strings.Contains(err.Error(), network)) {
				t.Errorf("%s with header %q: %v, want valid: %t", network, header, err, isValid)
			}
		}
	}
}

func TestByIPBehindProxies(t *testing.T) {
	const list, cloudFront = "X-Forwarded-For", "CloudFront-Viewer-Address"
	for _, c := range []struct{ trusted, header, peer, value, key, warning string }{
		{"10.0.0.0/8", list, "10.0.0.5", "6.6.6.6, 192.0.2.1", "192.0.2.1", ""},
		{"10.0.0.0/8", list, "10.0.0.5", "192.168.0.7", "192.168.0.7", ""},
		{"10.0.0.0/8", list, "198.51.100.1", "192.0.2.1", "198.51.100.1", ""},
		{"10.0.0.0/8", list, "[64:ff9b::c000:201]", "", "192.0.2.1", ""},
		{"10.0.0.0/8", list, "10.0.0.5", "64:ff9b:1:fffe::192.0.2.1", "192.0.2.1", ""},
		{"10.0.0.0/8", cloudFront, "10.0.0.5", "2001:db8:1:2:a:b:c:d:50123", "2001:db8:1:2::", ""},
		{"10.0.0.0/8", cloudFront, "10.0.0.5", "2001:db8::a:b:c:d:e:443", "2001:db8:0:a::", ""},
		{"10.0.0.0/8", cloudFront, "10.0.0.5", "192.0.2.1:443", "192.0.2.1", ""},
		{"10.0.0.0/8", list, "100.64.0.3", "192.0.2.1", "100.64.0.3", "came from 100.64.0.3"},
		{"10.0.0.0/8", list, "169.254.1.1", "192.0.2.1", "169.254.1.1", "came from 169.254.1.1"},
		{"10.0.0.0/8", list, "10.0.0.5", "192.0.2.1, 172.17.0.1", "172.17.0.1", "a second proxy at 172.17.0.1"},
		{"10.0.0.0/8", list, "10.0.0.5", "192.0.2.1, unix:", "10.0.0.5", "without a readable address"},
		{"10.0.0.0/8", list, "10.0.0.5", "", "10.0.0.5", "sent no X-Forwarded-For"},
		{"0.0.0.0/0", "X-Real-IP", "10.0.0.5", "6.6.6.6", "6.6.6.6", "choose their own address"},
	} {
		var log strings.Builder
		keyOf, _ := middleware.IPConfig{
			TrustedProxies: []string{c.trusted}, Header: c.header, Log: slog.New(slog.NewTextHandler(&log, nil)),
		}.KeyFunc()
		r := httptest.NewRequest(http.MethodGet, "/", nil)
		r.RemoteAddr = c.peer + ":4000"
		if c.value != "" {
			r.Header.Set(c.header, c.value)
		}
		keyOf(r)
		if key, _ := keyOf(r); key != c.key || strings.Count(log.String(), "\n") != min(len(c.warning), 1) ||
			!strings.Contains(log.String(), c.warning) {
			t.Errorf("%+v: key %s, log %q", c, key, &log)
		}
	}
}
