package interop

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

const formType = "application/x-www-form-urlencoded"

// A loginRequest is a request in which %d stands for a number that is new each time.
type loginRequest struct{ method, target, contentType, body string }

// guessForms returns ways to guess Ann's password.
func guessForms() []loginRequest {
	const form, jsonType = "username=ann&password=p%d", "application/json"
	const part = "--b\r\nContent-Disposition: form-data; name=\"%s\"\r\n\r\n%s\r\n"
	all := []loginRequest{
		{"PUT", "/login", formType, form},
		{"GET", "/login?" + form, "", ""},
		{"POST", "/login?" + form, formType, "username=fresh%d"},
		{"POST", "/login?" + form, "", ""},
		{"OPTIONS", "/login?" + form, "", ""},
		{"POST", "/login", formType, "username=+ANN%09&password=p%d"},
		{"POST", "/login", formType, "username=%EF%BD%81nn&password=p%d"},
		{"POST", "/login", formType, form + "&username=fresh%d"},
		{"POST", "/login", formType, "username[]=ann&password=p%d"},
		{"POST", "/login", formType, "%75sername=ann&password=p%d&x=" + strings.Repeat("x", 70_000)},
		{"POST", "/login", "gzip", form},
		{"POST", "/login", jsonType, `{"username":"\u0041nn","password":"p%d"}`},
		{"POST", "/login", jsonType, `{"username":"fresh%d","username":"ann","password":"p"}`},
		{"POST", "/login", jsonType, `{"username":"fresh%d","USERNAME":"ann","password":"p"}`},
		{"POST", "/login", jsonType, `{"username":["ann"],"password":"p%d"}`},
		{"POST", "/login", jsonType, `{"username":"ann","password":"p"}&username=fresh%d`},
		{"POST", "/login", formType, `{"username":"fresh%d","x":"&` + form + `&"}`},
		{"POST", "/login", "application/xml", "<a><username>ann</username><password>p</password></a>&username=fresh%d"},
		{"POST", "/login", "multipart/form-data; boundary=b", fmt.Sprintf(part+part+"--b--\r\n", "username", "ann", "password", "p%d")},
	}
	for _, path := range []string{"/login", "/Login", "/login/", "//login", "/%6cogin", "/login;x", "/login.json", "/a/../login"} {
		all = append(all, loginRequest{"POST", path, formType, form})
	}
	return all
}

// send returns the status of r at addr. The content type "gzip" is a compressed form, and OPTIONS is a CORS preflight.
func (r loginRequest) send(t *testing.T, addr string, n int) int {
	t.Helper()
	number := strings.NewReplacer("%d", fmt.Sprint(n))
	body, header := bytes.NewBufferString(number.Replace(r.body)), http.Header{"Content-Type": {r.contentType}}
	if r.contentType == "gzip" {
		plain := body.String()
		body, header = new(bytes.Buffer), http.Header{"Content-Type": {formType}, "Content-Encoding": {"gzip"}}
		z := gzip.NewWriter(body)
		_, _ = io.WriteString(z, plain) // a buffer cannot fail
		_ = z.Close()
	}
	request, err := http.NewRequestWithContext(t.Context(), r.method, "http://"+addr+number.Replace(r.target), body)
	if err != nil {
		t.Fatal(err)
	}
	request.Header = header
	if r.method == http.MethodOptions {
		header.Set("Origin", "https://other.example")
		header.Set("Access-Control-Request-Method", http.MethodGet)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	return response.StatusCode
}

// The policy of the login guide protects unmodified Express and gin applications.
func TestLoginGuide(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	t.Run("express", func(t *testing.T) {
		n, addr := findNode(t), harness.FreeAddr(t)
		launch(t, ".", []string{"NODE_PATH=" + filepath.Join(n.dir, "node_modules")}, addr, n.program, "login.cjs", addr)
		guessAt(t, addr)
	})
	t.Run("gin", func(t *testing.T) {
		addr := harness.FreeAddr(t)
		launch(t, ".", nil, addr, build(t, "../../transport/noria/examples", "./web/testdata/login"), addr)
		guessAt(t, addr)
	})
}

// guidePolicies returns the YAML blocks of a page in docs/tasks.
func guidePolicies(t *testing.T, task string) (all []string) {
	t.Helper()
	page, err := os.ReadFile("../../docs/tasks/" + task)
	if err != nil {
		t.Fatal(err)
	}
	for _, rest := range strings.Split(string(page), "```yaml\n")[1:] {
		policy, _, _ := strings.Cut(rest, "```")
		all = append(all, policy)
	}
	return all
}

// startLoginGateways starts n gateways with the login guide's i-th policy, in front of the application at app.
func startLoginGateways(t *testing.T, n, i int, app string) []*harness.Node {
	t.Helper()
	file := filepath.Join(t.TempDir(), "noria.yaml")
	write(t, file, strings.ReplaceAll(guidePolicies(t, "login.md")[i], "127.0.0.1:9009", app))
	return harness.Start(t, n, harness.Options{Args: []string{"--config", file}}).Alive()
}

// guessAt sends 200 guesses through three nodes to the application at app, with requests between
// them that succeed without a password.
func guessAt(t *testing.T, app string) {
	nodes := startLoginGateways(t, 3, 0, app)

	pages := []loginRequest{
		{"GET", "/login", "", ""},
		{"GET", "/login.css", "", ""},
		{"GET", "/login?username=ann", "", ""},
		{"PUT", "/login", formType, "username=ann"},
		{"POST", "/login/help", formType, "username=ann"},
		{"POST", "/login", formType, "username=mallory&password=mallory-secret"},
	}
	forms, random := guessForms(), rand.New(rand.NewPCG(1, 2))
	random.Shuffle(len(forms), func(i, j int) { forms[i], forms[j] = forms[j], forms[i] })
	for i := range 200 {
		forms[i%len(forms)].send(t, nodes[i%3].Addr.HTTP, i)
		for _, p := range pages {
			p.send(t, nodes[random.IntN(3)].Addr.HTTP, i)
		}
	}
	_, text, err := harness.Get(t.Context(), app, "/guesses")
	if n, _ := strconv.Atoi(text); n < 1 || n > 5 { // a form that the application cannot read fails, but is no guess
		t.Errorf("%q guesses reached the password check (%v), want 1 to 5", text, err)
	}
	for _, r := range []loginRequest{
		{"GET", "/login", "", ""},
		{"POST", "/login", formType, "username=bob&password=bob-secret"},
		{"POST", "/login", "application/json", `{"username":"Bob","password":"bob-secret"}`},
	} {
		if status := r.send(t, nodes[0].Addr.HTTP, 0); status != http.StatusOK {
			t.Errorf("%v: status %d, want 200", r, status)
		}
	}
}
