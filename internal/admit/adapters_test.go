package admit_test

import (
	"bufio"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/transport/auth"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/middleware/rules"
)

// An adapter serves a policy at one entry point.
type adapter struct {
	name string
	open func(t *testing.T, text string, n *cluster.Node) (http.Handler, error)
}

func adapters() []adapter {
	return []adapter{{"gateway", openGateway}, {"auth", openAuth}, {"middleware", openMiddleware}}
}

func openGateway(t *testing.T, text string, n *cluster.Node) (http.Handler, error) {
	return gateway.New(gateway.Config{Policy: parse(t, text), Limiter: n, Node: n, Dial: dialUpstream})
}

// dialUpstream connects to an upstream that returns 200 once.
func dialUpstream(context.Context, string, string) (net.Conn, error) {
	ours, theirs := net.Pipe()
	go func() {
		defer theirs.Close()
		if _, err := http.ReadRequest(bufio.NewReader(theirs)); err == nil {
			_, _ = io.WriteString(theirs, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
		}
	}()
	return ours, nil
}

// openAuth returns a proxy that routes exact paths like the policy, and relays the response to an auth subrequest.
func openAuth(t *testing.T, text string, n *cluster.Node) (http.Handler, error) {
	p := parse(t, text)
	active, err := admit.New(admit.Config{Policy: p}.At(n))
	if err != nil {
		return nil, err
	}
	h, err := auth.New(auth.Config{Rules: active, Limiter: n})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		sub := r.Clone(r.Context())
		sub.Method, sub.URL.Path, sub.URL.RawQuery = http.MethodGet, auth.Path+p.Route(r.Host, r.Method, r.URL.Path).Name, ""
		sub.Header.Set("X-Forwarded-Method", r.Method)
		sub.Header.Set("X-Forwarded-Uri", r.URL.RequestURI())
		h.ServeHTTP(w, sub)
	}), err
}

func openMiddleware(t *testing.T, text string, n *cluster.Node) (http.Handler, error) {
	ended, end := context.WithCancel(t.Context())
	end() // the other adapters fetch no keys in the background either
	r, err := rules.OpenBytes(ended, n, "noria.yaml", withKeys(t, text))
	if err != nil {
		return nil, err
	}
	limit, err := middleware.HTTP(middleware.Config{Checker: n}, r.StrictLimits)
	if err != nil {
		return nil, err
	}
	return limit(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})), nil
}

// withKeys returns a policy in which KEYS stands for a file with the keys of ann (tier pro) and bob
// (tier free). Each key is its owner's name.
func withKeys(t *testing.T, text string) []byte {
	t.Helper()
	file := filepath.Join(t.TempDir(), "keys.yaml")
	keys := fmt.Appendf(nil, "keys: [{sha256: %s, id: ann, tier: pro}, {sha256: %s, id: bob, tier: free}]\n",
		identity.HashKey("ann"), identity.HashKey("bob"))
	if err := os.WriteFile(file, keys, 0o600); err != nil {
		t.Fatal(err)
	}
	// A sync denial takes a moment, so simultaneous requests would have no order.
	at := max(strings.Index(text, "\nlimits:"), 0)
	text = text[:at] + regexp.MustCompile(`([{,] ?)(limit|tiers): `).ReplaceAllString(text[at:], "${1}durability: async, $2: ")
	return []byte(strings.ReplaceAll(text, "KEYS", fmt.Sprintf("{file: %q}", file)))
}

// parse parses the result of withKeys.
func parse(t *testing.T, text string) *policy.Policy {
	t.Helper()
	p, err := policy.Parse("noria.yaml", withKeys(t, text), nil)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// send sends a request through a proxy on this machine. The words of line are a method, a path,
// key=KEY, password=KEY, token=JWT, from=ADDRESS and X-HEADER=VALUE, all optional.
func send(ctx context.Context, h http.Handler, line string) *httptest.ResponseRecorder {
	method, target, header := http.MethodGet, "/", http.Header{"X-Forwarded-For": {"192.0.2.1"}}
	for word := range strings.FieldsSeq(line) {
		switch name, value, _ := strings.Cut(word, "="); {
		case name == "key":
			header.Set("X-Api-Key", value)
		case name == "password":
			header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte("user:"+value)))
		case name == "token":
			header.Set("Authorization", "Bearer "+value)
		case name == "from":
			header.Set("X-Forwarded-For", value)
		case strings.HasPrefix(name, "X-"):
			header.Set(name, value)
		case word[0] == '/':
			target = word
		default:
			method = word
		}
	}
	r := httptest.NewRequestWithContext(ctx, method, target, nil)
	r.RemoteAddr, r.Header = "127.0.0.1:4711", header
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	maps.DeleteFunc(w.Header(), func(_ string, values []string) bool { return values == nil }) // a server does not send these
	return w
}

// summarize returns the status, the problem, the denying limit, and each limit's remaining/amount.
func summarize(w *httptest.ResponseRecorder) string {
	var p struct {
		Type     string `json:"type"`
		DeniedBy string `json:"denied_by"`
		Limit    string `json:"limit"`
	}
	_ = json.Unmarshal(w.Body.Bytes(), &p) // other bodies leave p empty
	words := []string{fmt.Sprint(w.Code), strings.TrimPrefix(p.Type, "urn:noria:problem:")}
	if p.DeniedBy != "" {
		words = append(words, fmt.Sprintf("by %s (%s)", p.DeniedBy, p.Limit))
	}
	item := func(header, name string) (value string) {
		_, rest, _ := strings.Cut(w.Header().Get(header), name+";")
		value, _, _ = strings.Cut(strings.ReplaceAll(rest, ",", ";"), ";")
		return value[min(2, len(value)):]
	}
	for one := range strings.SplitSeq(w.Header().Get("RateLimit"), ", ") {
		if name, _, ok := strings.Cut(one, ";"); ok {
			words = append(words, strings.Trim(name, `"`)+"="+item("RateLimit", name)+"/"+item("RateLimit-Policy", name))
		}
	}
	if shadow := w.Header().Get("X-RateLimit-Shadow"); shadow != "" {
		words = append(words, "shadow="+shadow)
	}
	return strings.Join(strings.Fields(strings.Join(words, " ")), " ")
}

// dumpResponse omits headers unrelated to admission.
func dumpResponse(w *httptest.ResponseRecorder) string {
	h := http.Header{}
	for name, values := range w.Header() {
		if strings.Contains(name, "Ratelimit") || name == "X-Noria-Queued-Ms" || name == "Retry-After" ||
			name == "Www-Authenticate" || name == "Content-Type" {
			h[name] = values
		}
	}
	return fmt.Sprintln(w.Code, h, w.Body)
}
