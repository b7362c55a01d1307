package interop

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/e2e/internal/transcript"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Behind the gateway guide's HAProxy, a client can neither choose its address, nor supply any header
// that the gateway accepts only from a trusted proxy.
func TestForgedHeadersBehindHAProxy(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	haproxy, dir := find(t, "haproxy"), t.TempDir()
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for name, lines := range r.Header {
			w.Header().Set("Got-"+name, strings.Join(lines, ", "))
		}
	}))
	defer api.Close()
	write(t, filepath.Join(dir, "noria.yaml"), fmt.Sprintf(`
trusted_proxies: [127.0.0.1]
limits: {address: {key: client.ip, limit: 1/h, when: path == "/once"}}
routes: {api: {upstreams: [%s], limits: [address]}}`, api.URL))
	gateway := harness.Start(t, 1, harness.Options{Args: []string{"--config", filepath.Join(dir, "noria.yaml")}}).Alive()[0]

	plain, secure, client := harness.FreeAddr(t), harness.FreeAddr(t), writeCertificate(t, filepath.Join(dir, "site.pem"))
	_, admin, _ := net.SplitHostPort(gateway.Addr.Admin)
	config := transcript.Files(readRecipe(t, "../../docs/tasks/api-gateway.md"))["haproxy.cfg"]
	config = editRecipe(t, config, "bind :80", "bind "+plain+"\nbind "+secure+" ssl crt site.pem")
	config = editRecipe(t, config, "10.0.0.1:8080 port 8082", gateway.Addr.HTTP+" port "+admin)
	write(t, filepath.Join(dir, "haproxy.cfg"), regexp.MustCompile(`.*server gateway[23].*\n`).ReplaceAllString(config, ""))
	launch(t, dir, nil, secure, haproxy, "-db", "-f", "haproxy.cfg")

	get := func(url, name, value string) (status int, got http.Header) {
		t.Helper()
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil) // the URL is valid
		r.Header[name] = []string{value}
		res, err := client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		return res.StatusCode, res.Header
	}
	const forged = "203.0.113.9"
	passes := func(addr, name string) bool {
		t.Helper()
		status, got := get("http://"+addr, name, forged)
		if status != http.StatusOK {
			t.Fatalf("with %s, %s responds %d, want 200", name, addr, status)
		}
		return strings.Contains(got.Get("Got-"+name), forged)
	}
	if status, _ := get("http://"+plain+"/once", "Accept", "*/*"); status != http.StatusOK {
		t.Fatalf("the first request gets %d, want 200", status)
	}
	for _, name := range trustedHeaders(t) {
		if !passes(gateway.Addr.HTTP, name) {
			t.Errorf("the gateway removes a trusted proxy's %s, so the guide need not", name)
		}
		for _, spelling := range []string{name, strings.ToUpper(strings.ReplaceAll(name, "-", "_")), strings.Replace(name, "-", "_", 1)} {
			if passes(plain, spelling) {
				t.Errorf("the API gets a client's %s; delete it in the guide's haproxy.cfg", spelling)
			}
			if status, _ := get("http://"+plain+"/once", spelling, forged); status != http.StatusTooManyRequests {
				t.Errorf("with %s, an address over its limit gets %d, want 429", spelling, status)
			}
		}
	}
	for _, name := range []string{"X-Request-Id", "X-Zip", "X-Server-Ip", "X-Client-Id", "X-Color-Scheme", "X-Forwarded-Message", "X_Tenant"} {
		if !passes(plain, name) {
			t.Errorf("the API does not get %s", name)
		}
	}
	for scheme, addr := range map[string]string{"http": plain, "https": secure} {
		_, got := get(scheme+"://"+addr, "Connection", "X-Forwarded-For, X-Forwarded-Proto")
		if got.Get("Got-X-Forwarded-For") != "127.0.0.1, 127.0.0.1" || got.Get("Got-X-Forwarded-Proto") != scheme {
			t.Errorf("over %s, the API reports %v, want that scheme, and the addresses of the client and HAProxy", scheme, got)
		}
	}
}

// trustedHeaders returns the names in the first case of the gateway's isForwardingHeader. It reads
// the source, so that the test follows the list.
func trustedHeaders(t *testing.T) (names []string) {
	t.Helper()
	const path = "../../internal/gateway/forwarded.go"
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for _, declaration := range file.Decls {
		if f, ok := declaration.(*ast.FuncDecl); !ok || f.Name.Name != "isForwardingHeader" {
			continue
		}
		for node := range ast.Preorder(declaration) {
			if clause, ok := node.(*ast.CaseClause); ok && names == nil {
				for _, literal := range clause.List {
					name, _ := strconv.Unquote(literal.(*ast.BasicLit).Value) // the file compiles
					names = append(names, name)
				}
			}
		}
	}
	if !slices.Contains(names, "X-Real-Ip") {
		t.Fatalf("found only the headers %q in %s; has the list moved?", names, path)
	}
	return names
}

// writeCertificate saves a certificate for 127.0.0.1 with its key, and returns a client that trusts it.
func writeCertificate(t *testing.T, path string) *http.Client {
	t.Helper()
	s := httptest.NewTLSServer(nil)
	t.Cleanup(s.Close)
	key, err := x509.MarshalPKCS8PrivateKey(s.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	write(t, path, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))+
		string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	return s.Client()
}
