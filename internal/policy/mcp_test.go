package policy

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// Route.Meet collects the limits that apply to a request, and their keys, in a Met. An Upkeep
// message opens or maintains the session, a Signal gets no response, and a Resume continues a call
// that was already counted.

// The limits of a message depend on its role in the session, unless a condition selects it.
func TestMCPMessageLimits(t *testing.T) {
	p := parseFragment(t, `
limits:
  plain: {limit: 1/s}
  method-key: {key: mcp.method, limit: 1/s}
  tool-key: {key: mcp.tool, limit: 1/s}
  tool: {when: 'mcp.tool != "search"', limit: deny}
  method: {when: 'mcp.method != ""', limit: 1/s}
  nothing: {limit: deny}
routes:
  r: {kind: mcp, limits: [plain, method-key, tool-key, tool, method, nothing]}
`, nil)
	for _, c := range []struct {
		message *Message
		want    string
	}{
		{&Message{Method: "tools/call", Tool: "search"}, "plain method-key tool-key method nothing"},
		{&Message{Method: "tools/call", Tool: "drop"}, "plain method-key tool-key tool method nothing"},
		{&Message{Method: "tools/call", Tool: "drop", Role: Resume}, "tool nothing"},
		{&Message{Method: "resources/read"}, "plain method-key method nothing"},
		{&Message{Method: "ping", Role: Upkeep}, "method nothing"},
		{&Message{Method: "notifications/initialized", Role: Signal}, "nothing"},
		{&Message{Role: Signal}, "nothing"},
		{nil, "plain method-key tool-key tool nothing"},
	} {
		var met Met
		if err := p.Routes[0].Meet(&Attributes{Message: c.message}, &met); err != nil {
			t.Fatal(err)
		}
		var got []string
		for i := range met.Len() {
			got = append(got, met.Limit(i).Name)
		}
		if !slices.Equal(got, strings.Fields(c.want)) {
			t.Errorf("%+v matches %q, want %s", c.message, got, c.want)
		}
	}
}

func TestMCPManualExample(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/mcp.md")
	if err != nil {
		t.Fatal(err)
	}
	p := parseFragment(t, examplesIn(string(page))[0], nil)
	for tool, want := range map[string]int{"read": 1, "search": 2, "delete_all": 2} {
		var met Met
		if err := p.Routes[0].Meet(&Attributes{
			Caller: &Caller{ID: "ann"}, Message: &Message{Method: "tools/call", Tool: tool},
		}, &met); err != nil ||
			met.Len() != want {
			t.Errorf("%s matches %d limits, %v; want %d", tool, met.Len(), err, want)
		}
	}
}

func TestLimitRequiresMatchingRouteKind(t *testing.T) {
	for _, text := range []string{
		"limits: {a: {key: mcp.tool, limit: 1/s}}\nroutes: {r: {limits: a}}",
		"limits: {a: {when: mcp . method == 'x', limit: 1/s}}\nroutes: {r: {kind: openai, limits: a}}",
		"limits: {a: {unit: llm_tokens, limit: 1/s}}\nroutes: {r: {kind: mcp, limits: a}}",
		"routes: {r: {kind: mcp, llm: {chars_per_token: 3}}}",
	} {
		if _, err := Parse("f", []byte(text), nil); err == nil || !strings.Contains(err.Error(), "kind ") {
			t.Errorf("%s: %v, want an error that names the kind", text, err)
		}
	}
}
