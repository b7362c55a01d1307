package gateway_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/policy"
)

const guideChat = `{"model":"gpt-4o","max_tokens":10,"messages":[{"role":"user","content":"Hi"}]}`

// startGuidePolicy runs the policy under a heading of the provider guide, in front of one mock.
func startGuidePolicy(t *testing.T, heading string, mock http.HandlerFunc) *fixture {
	t.Helper()
	return startPagePolicy(t, "provider-limit.md", heading, mock)
}

func startPagePolicy(t *testing.T, name, heading string, mock http.HandlerFunc) *fixture {
	t.Helper()
	page, err := os.ReadFile("../../docs/tasks/" + name)
	if err != nil {
		t.Fatal(err)
	}
	block := regexp.MustCompile("(?s)\n## " + heading + "\n.*?```yaml\n(.*?)```").FindStringSubmatch(string(page))
	if block == nil {
		t.Fatalf("the guide has no policy under %q", heading)
	}
	load := func(text string) *policy.Policy {
		p, err := policy.Parse("noria.yaml", []byte(text), map[string]string{
			"OPENAI_API_KEY": "openai", "AZURE_RESERVED_KEY": "reserved", "AZURE_PAYGO_KEY": "paygo",
			"ANTHROPIC_API_KEY": "anthropic", "GEMINI_API_KEY": "gemini",
		})
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	if warnings := load(block[1]).Warnings(); len(warnings) > 0 {
		t.Errorf("the policy has warnings: %q", warnings)
	}
	// The fixture's network has no TLS, and a fixed client address.
	text := strings.NewReplacer("https://", "http://", "127.0.0.1:9009", "model", "10.1.0.1:8000", "gpu", "127.0.0.1", "192.0.2.7").Replace(block[1])
	if prices := regexp.MustCompile("(?s)`prices.yaml`.*?```yaml\n(.*?)```").FindSubmatch(page); prices != nil {
		text = strings.Replace(text, "prices: {file: prices.yaml}", pricesSection(t, string(prices[1])), 1)
	}
	p, up := load(text), hosts{}
	for _, u := range p.Routes[0].Upstreams {
		up[u.Host] = mock
	}
	return newFixture(t, text, up, func(c *gateway.Config) { c.Policy = p })
}

// echoURLAndKeys responds with the URL and all credentials of the request.
func echoURLAndKeys(w http.ResponseWriter, r *http.Request) {
	fmt.Fprint(w, r.Host, r.RequestURI)
	for _, name := range policy.KeyHeaders() {
		for _, value := range r.Header[name] {
			fmt.Fprintf(w, " %s: %s", name, value)
		}
	}
}

// expectGuideCall sends a placeholder key in keyHeader, as the provider's SDK does.
func expectGuideCall(f *fixture, path, body, keyHeader, expected string) {
	f.t.Helper()
	res, got := f.do("POST", path, body, "X-User", "ann", "X-Team", "sales", keyHeader, "unused")
	if res.StatusCode != http.StatusOK || got != expected || res.Header.Get("X-Noria-Queued-Ms") == "" {
		f.t.Fatalf("got %d %q with %v, expected a scheduled call to %q", res.StatusCode, got, res.Header, expected)
	}
}

func TestProviderGuidePolicies(t *testing.T) {
	const (
		azure, reserved = "Azure OpenAI with spillover", "my-reserved.openai.azure.com"
		claude          = `{"model":"claude-sonnet-4-5","max_tokens":10,"messages":[{"role":"user","content":"Hi"}]}`
	)
	for _, tt := range []struct{ heading, host, path, body, header, key string }{
		{"OpenAI", "api.openai.com", "/v1/chat/completions", guideChat, "Authorization", "Bearer openai"},
		{azure, reserved, "/openai/v1/chat/completions", guideChat, "Api-Key", "reserved"},
		{azure, reserved, "/openai/deployments/gpt-4o/chat/completions?api-version=2024-10-21", guideChat, "Api-Key", "reserved"},
		{"Anthropic", "api.anthropic.com", "/v1/messages", claude, "X-Api-Key", "anthropic"},
		{
			"Gemini", "generativelanguage.googleapis.com", "/v1beta/models/gemini-2.5-flash:generateContent",
			`{"contents":[{"parts":[{"text":"Hi"}]}]}`, "X-Goog-Api-Key", "gemini",
		},
	} {
		t.Run(tt.heading, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startGuidePolicy(t, tt.heading, echoURLAndKeys)
				expectGuideCall(f, tt.path, tt.body, tt.header, tt.host+strings.Replace(tt.path, "/gpt-4o/", "/ptu-gpt-4o/", 1)+" "+tt.header+": "+tt.key)
			})
		})
	}
}

func TestProviderGuideSpillsOver(t *testing.T) {
	const path = "/openai/v1/chat/completions"
	synctest.Test(t, func(t *testing.T) {
		f := startGuidePolicy(t, "Azure OpenAI with spillover", echoURLAndKeys)
		large := strings.Replace(guideChat, "Hi", strings.Repeat("word ", 13000), 1) // two fit the reserved burst
		for _, name := range []string{"reserved", "reserved", "paygo"} {
			expectGuideCall(f, path, large, "Authorization", "my-"+name+".openai.azure.com"+path+" Api-Key: "+name)
		}
	})
}

func TestSelfHostedGuideSpillsOverUntilBudgetIsSpent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startPagePolicy(t, "self-hosted-model.md", "Spill over to a paid provider", func(w http.ResponseWriter, r *http.Request) {
			var call struct{ Model string }
			_ = json.NewDecoder(r.Body).Decode(&call)
			time.Sleep(2 * time.Second)
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"model":%q,"usage":{"prompt_tokens":0,"completion_tokens":1000000}}`, call.Model)
		})
		for _, wantPaid := range []int64{3, 0} { // $2 each
			var paid atomic.Int64
			paced(5, 1, func(int) {
				res, body := f.do("POST", "/v1/chat/completions", modelChat("assistant", ""), "X-User", "ann")
				if strings.Contains(body, "gpt-5-mini") {
					paid.Add(1)
				} else if !strings.Contains(body, "qwen3-32b") {
					t.Errorf("got %d %s", res.StatusCode, body)
				}
			})
			if paid.Load() != wantPaid {
				t.Errorf("the provider served %d of 5 concurrent calls, want %d", paid.Load(), wantPaid)
			}
			time.Sleep(time.Second)
		}
	})
}
