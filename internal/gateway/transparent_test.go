package gateway_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

// A transcript is what a client sees of an exchange, including what the upstream saw of its request.
type transcript struct {
	Status          int
	Header, Trailer http.Header
	Body            string
}

// mirror responds as its query says, and describes the request in a header.
func mirror(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	for _, name := range []string{"Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Port", "X-Forwarded-Proto"} {
		r.Header.Del(name) // the documented additions
	}
	h, q := w.Header(), r.URL.Query()
	h.Set("X-Request", fmt.Sprintf("%s %s %v %d", r.Method, r.RequestURI, r.Header, len(body)))
	h["Content-Type"], h["Set-Cookie"] = q["type"], q["cookie"]
	if q.Has("length") {
		h.Set("Content-Length", strconv.Itoa(len(q.Get("body"))))
	} else if q.Has("trailer") {
		h.Set("Trailer", "X-Sum")
		defer h.Set("X-Sum", "7")
	}
	status, _ := strconv.Atoi(q.Get("status"))
	w.WriteHeader(status)
	_ = http.NewResponseController(w).Flush()
	_, _ = io.WriteString(w, q.Get("body"))
}

func record(t *testing.T, c *http.Client, req *http.Request) transcript {
	res, err := c.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	if len(body) == 0 { // the framing of a missing body may differ
		res.Header.Del("Content-Length")
		res.Header.Del("Trailer")
	}
	return transcript{res.StatusCode, res.Header, res.Trailer, string(body)}
}

func TestProxiedExchangesEqualDirectOnes(t *testing.T) {
	for _, scheme := range []string{"http", "h2c"} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, "routes: {api: {upstreams: "+scheme+"://up}}", hosts{"up": http.HandlerFunc(mirror)})
			direct := &fixture{t: t, dial: serve(t, &http.Server{Handler: http.HandlerFunc(mirror), Protocols: plainProtocols()})}
			proxied, unproxied := r.client, &http.Client{Transport: &http.Transport{DialContext: direct.dial, DisableCompression: true}}
			if scheme == "h2c" {
				proxied, unproxied = r.http2(), direct.http2()
			}
			random := rand.New(rand.NewPCG(1, 2))
			pick := func(options ...string) string { return options[random.IntN(len(options))] }
			for range 200 {
				method, body := pick("GET", "HEAD", "POST", "PUT", "DELETE", "PATCH"), pick("", "text")
				target := pick("/", "/a%2Fb", "//a/", "/a;b=c") + "?status=" + pick("200", "201", "206", "400", "404", "429", "500", "503") +
					pick("", "&body=%3Chtml%3E", "&body=GIF89a") + pick("", "&type=text/css") + pick("", "&length", "&trailer") + pick("", "&cookie=a&cookie=b")
				header := strings.Split(pick("User-Agent:", "Accept-Encoding:br", "Content-Type:text/plain", "Range:bytes=0-1", "X_Y:z"), ":")
				want := record(t, unproxied, r.request(method, target, body, header...))
				if diff := cmp.Diff(want, record(t, proxied, r.request(method, target, body, header...))); diff != "" {
					t.Fatalf("%s: %s %s %v (-direct +proxied):\n%s", scheme, method, target, header, diff)
				}
			}
		})
	}
}

// The test needs the real clock: net/http guards a request's body with a mutex, which stops a bubble's time.
func TestEarlyRejectionDoesNotWaitForUpload(t *testing.T) {
	node := standaloneNode(t)
	for _, framing := range []string{"Content-Length: 2\r\n\r\nno", "Transfer-Encoding: chunked\r\n\r\n2\r\nno\r\n0\r\n\r\n"} {
		upstream := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if c, _, err := http.NewResponseController(w).Hijack(); err == nil {
				defer c.Close()
				go io.WriteString(c, "HTTP/1.1 401 Unauthorized\r\n"+framing)
				_, _ = io.Copy(io.Discard, c)
			}
		})
		r := newFixtureAt(t, node, "routes: {api: {upstreams: http://up, read_timeout: 10m}}", hosts{"up": upstream})
		c, _ := r.dial(t.Context(), "", "")
		_ = c.SetDeadline(time.Now().Add(time.Minute))
		go io.WriteString(c, "PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 3000000\r\n\r\n"+strings.Repeat("a", 64<<10))
		res, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(err)
		}
		if body, err := io.ReadAll(res.Body); err != nil || string(body) != "no" {
			t.Errorf("%q: got %q, %v", framing, body, err)
		}
		res.Body.Close()
		c.Close()
	}
}

// Each end gets one Close frame, after the frame that was in transit.
func TestStopClosesWebSockets(t *testing.T) {
	const clientFrame, serverFrame, goingAway = "\x81\x82\x00\x00\x00\x00hi", "\x81\x02ho", "\x88\x02\x03\xe9"
	for _, echoesClose := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			received := make([]byte, len(clientFrame)+8)
			r := newFixture(t, "routes: {api: {upstreams: http://up}}", hosts{"up": upgradeUpstream(t, func(c io.ReadWriter) {
				_, _ = io.WriteString(c, serverFrame[:3])
				_, _ = io.ReadFull(c, received)
				if _, _ = io.WriteString(c, serverFrame[3:]); echoesClose {
					_, _ = io.WriteString(c, "\x88\x00")
				}
				_, _ = io.Copy(io.Discard, c)
			})})
			c, _ := r.dial(t.Context(), "", "")
			defer c.Close()
			_, _ = io.WriteString(c, "GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
			in := bufio.NewReader(c)
			if res, err := http.ReadResponse(in, nil); err != nil || res.StatusCode != http.StatusSwitchingProtocols {
				t.Fatal(res, err)
			}
			_, _ = io.WriteString(c, clientFrame[:4])
			var stopping sync.WaitGroup
			synctest.Wait()
			stopping.Go(func() { r.gateway.CloseWebSockets(t.Context()) })
			synctest.Wait()
			go io.WriteString(c, clientFrame[4:]+clientFrame)
			if got, _ := io.ReadAll(in); string(got) != serverFrame+goingAway {
				t.Errorf("the client gets %q", got)
			}
			stopping.Wait()
			rest, ok := bytes.CutPrefix(received, []byte(clientFrame+"\x88\x82"))
			if !ok || rest[0]^rest[4] != 0x03 || rest[1]^rest[5] != 0xe9 {
				t.Errorf("the upstream gets %q", received)
			}
		})
	}
}
