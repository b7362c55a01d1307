package manual

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"
	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A spec is openapi.yaml.
type spec struct {
	Paths      map[string]map[string]json.RawMessage
	Components struct {
		Responses map[string]response
		Schemas   map[string]map[string]any
	}
}

// An operation is a method of a path in the spec.
type operation struct {
	port, method, path string

	Security   []any // empty, and not nil, if the operation needs no token
	Parameters []struct {
		Name, In string
		Example  any
	}
	RequestBody struct{ Content map[string]content }
	Responses   map[string]response
}

// A response describes the responses with one status.
type response struct {
	Ref     string `json:"$ref"`
	Headers map[string]any
	Content map[string]content
}

// A content describes the bodies of one media type.
type content struct {
	Schema   map[string]any
	Examples map[string]struct{ Value json.RawMessage }
}

// readSpec reads openapi.yaml. It closes the schemas with properties, so that a field that the file omits fails a test.
// The file leaves those of responses open, so that generated clients accept the fields of later versions.
func readSpec(t *testing.T) *spec {
	t.Helper()
	var s spec
	text, err := yaml.YAMLToJSON([]byte(read(t, reference+"openapi.yaml")))
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, schema := range s.Components.Schemas {
		if schema["properties"] != nil {
			schema["additionalProperties"] = false
		}
	}
	return &s
}

// operations returns all operations. A path with servers of its own belongs to the admin port.
func (s *spec) operations(t *testing.T) (all []operation) {
	t.Helper()
	for _, path := range slices.Sorted(maps.Keys(s.Paths)) {
		for method, text := range s.Paths[path] {
			if method == "servers" {
				continue
			}
			o := operation{port: "api", method: strings.ToUpper(method), path: path}
			if s.Paths[path]["servers"] != nil {
				o.port = "admin"
			}
			if err := json.Unmarshal(text, &o); err != nil {
				t.Fatal(err)
			}
			all = append(all, o)
		}
	}
	return all
}

// validate fails unless body fits schema.
func (s *spec) validate(t *testing.T, schema map[string]any, body []byte) {
	t.Helper()
	schemas := map[string]any{}
	for name, schema := range s.Components.Schemas {
		schemas[name] = schema
	}
	c := jsonschema.NewCompiler()
	if err := c.AddResource("urn:spec", map[string]any{
		"allOf": []any{schema}, "components": map[string]any{"schemas": schemas},
	}); err != nil {
		t.Fatal(err)
	}
	value, err := jsonschema.UnmarshalJSON(bytes.NewReader(body))
	if err == nil {
		err = c.MustCompile("urn:spec").Validate(value)
	}
	if err != nil {
		t.Errorf("%s: %v", body, err)
	}
}

// checkResponse fails unless a is a response that o lists under key. It returns the body, if it has a schema.
func (s *spec) checkResponse(t *testing.T, o operation, key string, a *http.Response) []byte {
	t.Helper()
	r, ok := o.Responses[key]
	if !ok {
		t.Fatalf("the status %s is not listed", a.Status)
	}
	if r.Ref != "" {
		r = s.Components.Responses[strings.TrimPrefix(r.Ref, "#/components/responses/")]
	}
	if r.Content == nil {
		return nil
	}
	listed := strings.Fields(strings.ToLower(strings.Join(slices.Collect(maps.Keys(r.Headers)), " ")))
	for name := range a.Header {
		if name = strings.ToLower(name); (strings.Contains(name, "ratelimit") || name == "retry-after") && !slices.Contains(listed, name) {
			t.Errorf("the header %s is not listed", name)
		}
	}
	media, _, _ := mime.ParseMediaType(a.Header.Get("Content-Type"))
	c, ok := r.Content[media]
	if _, anyType := r.Content["*/*"]; !ok && !anyType {
		t.Fatalf("%s is not listed for the status %s", media, a.Status)
	}
	if c.Schema == nil {
		return nil
	}
	body, err := io.ReadAll(a.Body)
	if err != nil {
		t.Fatal(err)
	}
	s.validate(t, c.Schema, body)
	return body
}

// send sends o with the examples of its parameters to node. It follows no redirect.
func (o operation) send(t *testing.T, node *harness.Node, token string, body []byte) *http.Response {
	t.Helper()
	url := "http://" + map[string]string{"api": node.Addr.API, "admin": node.Addr.Admin}[o.port] + o.path + "?"
	for _, p := range o.Parameters {
		example := strings.Trim(fmt.Sprint(p.Example), "[]")
		if p.In == "path" {
			url = strings.Replace(url, "{"+p.Name+"}", example, 1)
		} else {
			url += p.Name + "=" + example + "&"
		}
	}
	r, err := http.NewRequestWithContext(t.Context(), o.method, url, bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	if token != "" {
		r.Header.Set("X-Noria-Token", token)
	}
	a, err := http.DefaultTransport.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Body.Close() })
	return a
}

// adminToken is the token that the node of serveAll accepts at both ports.
const adminToken = "token-of-the-admin-0123456789"

// serveAll starts a node that has all routes, and wants tokens.
func serveAll(t *testing.T) *harness.Node {
	t.Helper()
	dir, rules := t.TempDir(), t.TempDir()
	write(t, rules, "shop.yaml", "domain: shop\ndescriptors: [{key: user, rate_limit: {unit: minute, requests_per_unit: 10}}]\n")
	node := harness.Serve(t, "a", nil, nil, "--rls-config", rules,
		"--config", write(t, dir,
			"noria.yaml", "identities: {keys: {}, anonymous: allow}\nlimits: {all: {limit: 10/m}, user: {key: identity.id, limit: quota 1000 per day}}\nroutes: {web: {limits: [all, user]}}\n"),
		"--api-token-file", write(t, dir, "api.tokens", "app token-of-the-app-0123456789\n"),
		"--admin-token-file", write(t, dir, "admin.tokens", "admin "+adminToken+"\n"))
	node.WaitReady()
	return node
}

// Responses to the examples, and token requirements, match openapi.yaml.
func TestOpenAPIExamples(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	s, node := readSpec(t), serveAll(t)
	for _, o := range s.operations(t) {
		t.Run(o.method+" "+o.path, func(t *testing.T) {
			token := ""
			if o.Security == nil {
				token = adminToken
			}
			if o.Security == nil && o.port == "api" { // at 127.0.0.1, the admin port shows most pages without a token
				a := o.send(t, node, "", nil)
				s.checkResponse(t, o, "default", a)
				if a.StatusCode != http.StatusUnauthorized {
					t.Errorf("the status without a token is %s", a.Status)
				}
			}
			request, bodies := o.RequestBody.Content["application/json"], [][]byte{}
			for _, example := range request.Examples {
				s.validate(t, request.Schema, example.Value)
				bodies = append(bodies, example.Value)
			}
			if o.method == http.MethodGet {
				bodies = append(bodies, nil)
			} else if len(bodies) == 0 {
				t.Error("there is no example")
			}
			for _, body := range bodies {
				a := o.send(t, node, token, body)
				s.checkResponse(t, o, strconv.Itoa(a.StatusCode), a)
			}
		})
	}
}

// The schemas of requests have exactly the fields that a node lists when it rejects an unknown one.
func TestOpenAPIRequestFields(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	s, node := readSpec(t), serveAll(t)
	for path, schemas := range map[string]string{
		"/v1/check": "Check SeveralChecks", "/v1/settle": "Settlement", "/v1/cancel": "Reservation",
		"/v1/reset": "OneKey", "/v1/block": "Block",
	} {
		var shown []string
		for name := range strings.FieldsSeq(schemas) {
			shown = slices.AppendSeq(shown, maps.Keys(s.Components.Schemas[name]["properties"].(map[string]any)))
		}
		all := s.operations(t)
		o := all[slices.IndexFunc(all, func(o operation) bool { return o.path == path })]
		problem := s.checkResponse(t, o, "default", o.send(t, node, adminToken, []byte(`{"zzzzz":1}`)))
		known := findAll(`; expected ([^"]*)`, string(problem))[0]
		wantSame(t, "the body of "+path, shown, strings.Fields(strings.NewReplacer(",", "", " or ", " ").Replace(known)))
	}
}
