package surge

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/internal/money"
)

// policy gives every caller more money than a run can spend. Its operands are the price file and
// the provider's address.
const policy = `trusted_proxies: [127.0.0.0/8]
identities: {header: {id: X-User, org: X-Org}}
prices: {file: %q}
limits:
  user:    {unit: usd, key: identity.id, limit: quota 1000000 per month}
  team:    {unit: usd, key: identity.org, limit: quota 2000000 per month}
  company: {unit: usd, limit: quota 5000000 per month}
  plain:   {key: identity.id, limit: 100/m}
routes:
  chat:  {path: /v1, kind: openai, upstreams: ["http://%s"], limits: [user, team, company], llm: {reserve: strict}}
  plain: {path: /plain, upstreams: ["http://%[2]s"], limits: [plain]}
`

const (
	teams        = 50
	promptTokens = 7
	maxOutput    = 4000 // tokens

	// Prices in dollars per million tokens.
	inputPrice, outputPrice = 3, 11
)

// WritePolicy writes the gateways' policy and price file to dir, and returns the policy's path.
func WritePolicy(dir, providerAddr string) (string, error) {
	path, prices := filepath.Join(dir, "noria.yaml"), filepath.Join(dir, "prices.yaml")
	if err := os.WriteFile(prices, fmt.Appendf(nil, "mock: {input: %d, output: %d, max_output: %d}\n",
		inputPrice, outputPrice, maxOutput), 0o600); err != nil {
		return "", err
	}
	return path, os.WriteFile(path, fmt.Appendf(nil, policy, prices, providerAddr), 0o600)
}

// A Budget is one bucket of a limit. The company's has no Owner.
type Budget struct{ Limit, Owner string }

// budgetsOf returns the budgets that pay for a user's calls.
func budgetsOf(user int) []Budget {
	return []Budget{{"user", "u" + strconv.Itoa(user)}, {"team", "t" + strconv.Itoa(user%teams)}, {Limit: "company"}}
}

// A Provider is a mock LLM provider that keeps a bill. To save CPU time, it does not parse
// requests. The zero value is ready for concurrent use.
type Provider struct {
	mu     sync.Mutex
	calls  int64            // guarded by mu
	billed map[Budget]int64 // guarded by mu
}

// ServeHTTP streams a chat completion in response to a POST. Other requests get an empty response.
func (p *Provider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if _, err := io.Copy(io.Discard, r.Body); err != nil || r.Method != http.MethodPost {
		return
	}
	user, _ := strconv.Atoi(r.Header.Get("X-Mock-User")) // client.request writes both headers
	stream, _ := time.ParseDuration(r.Header.Get("X-Mock-Stream"))
	output := p.charge(user)
	w.Header().Set("Content-Type", "text/event-stream")
	fmt.Fprint(w, `data: {"model":"mock","choices":[{"index":0,"delta":{"content":"Hi"}}]}`+"\n\n")
	if stream > 0 && http.NewResponseController(w).Flush() == nil {
		clock.Pause(r.Context(), stream)
	}
	fmt.Fprintf(w, `data: {"model":"mock","choices":[],"usage":{"prompt_tokens":%d,"completion_tokens":%d}}`+
		"\n\ndata: [DONE]\n\n", promptTokens, output)
}

// charge bills a call and returns its output tokens. These vary, so that a lost charge and a
// repeated one do not cancel out.
func (p *Provider) charge(user int) (output int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calls++
	if p.billed == nil {
		p.billed = map[Budget]int64{}
	}
	output = 1 + p.calls%(maxOutput/2)
	for _, b := range budgetsOf(user) {
		p.billed[b] += (promptTokens*inputPrice + output*outputPrice) * (money.One / 1_000_000)
	}
	return output
}

// bill returns the amount billed to each budget so far.
func (p *Provider) bill() map[Budget]int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.billed)
}
