package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/internal/chaos/launch"
	"github.com/noriahq/noria/internal/chaos/loadgen"
)

// llmCommand measures the CPU time and the latency that a gateway with an API key and a dollar
// budget adds to an LLM call.
const llmCommand = "llm"

const llmKey = "sk-compare-0123456789abcdef0123456789abcdef"

// The configuration files. Their operand is the upstream's address.
const (
	noriaConfig = `identities: {keys: {file: keys.yaml}, anonymous: deny}
prices: {file: prices.yaml}
limits: {budget: {unit: usd, key: identity.id, limit: quota 1000000 per day}}
routes:
  llm: {kind: openai, path: /v1, upstreams: ["http://%[1]s"], limits: [budget], llm: {reserve: estimate}}
  tokenized:
    {kind: openai, path: ` + tokenizerPath + `/v1, upstreams: ["http://%[1]s"], limits: [budget], llm: {reserve: estimate, tokenizer: o200k}}
`
	liteLLMConfig = `general_settings: {master_key: ` + llmKey + `}
model_list:
  - model_name: demo
    litellm_params: {model: openai/demo, api_base: "http://%[1]s/v1", api_key: none, max_budget: 1000000, budget_duration: 1d,
      input_cost_per_token: 0.0000025, output_cost_per_token: 0.00001}
`
)

// An llmRun has the settings and candidates of the command.
type llmRun struct {
	*comparison
	venv, other string // paths, or ""

	all     []*candidate
	liteLLM *candidate // one of all, or nil
}

func measureLLM(ctx context.Context, args []string, stdout io.Writer) error {
	r := llmRun{comparison: newComparison(llmCommand)}
	r.flags.StringVar(&r.venv, "litellm", "", "also measure LiteLLM, from the Python environment in `DIR`")
	r.flags.StringVar(&r.other, "other", "", otherUsage)
	if err := r.open(args); err != nil {
		return err
	}
	defer r.close()
	code, err := readSourceCode(ctx)
	if err != nil {
		return err
	}
	if err := r.startAll(ctx); err != nil {
		return err
	}
	workloads := llmWorkloads(code)
	measured := make([]results, len(workloads))
	for i := range workloads {
		w := &workloads[i]
		if r.isQuick {
			w.rounds, w.calls, w.events = 1, 2, w.events/20
		}
		measured[i], err = alternate(r.candidatesFor(*w), w.rounds, func(c *candidate, _ int) (*result, error) {
			return r.slice(ctx, c, *w)
		})
		if err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
	}
	return r.publish(stdout, r.tables(r.all, workloads, measured),
		map[string][]byte{comparisonPage: r.tables(withoutOther(r.all), workloads, measured)})
}

func (r *llmRun) startAll(ctx context.Context) error {
	binary, err := buildNoria(ctx, r.dir)
	if err != nil {
		return err
	}
	upstream, bare, err := r.startMocks(ctx)
	if err != nil {
		return err
	}
	for name, text := range map[string]string{
		"keys.yaml":    fmt.Sprintf("- {id: ann, sha256: %x}\n", sha256.Sum256([]byte(llmKey))),
		"prices.yaml":  "demo: {input: 2.5, output: 10, max_output: 16000}\n",
		"noria.yaml":   fmt.Sprintf(noriaConfig, upstream.addrs[0]),
		"litellm.yaml": fmt.Sprintf(liteLLMConfig, upstream.addrs[0]),
	} {
		if _, err := r.writeFile(name, text); err != nil {
			return err
		}
	}
	for _, build := range []struct{ name, binary string }{{embedded, binary}, {otherBuild, r.other}} {
		if build.binary == "" {
			continue
		}
		c, err := r.startNoria(ctx, build.name, build.binary, 1, append(stateOff(ctx, build.binary), "--config", r.path("noria.yaml"))...)
		if err != nil {
			return err
		}
		r.all = append(r.all, c)
	}
	r.all = append(r.all, bare, upstream)
	if r.venv == "" {
		return nil
	}
	return r.startLiteLLM(ctx)
}

// startLiteLLM starts LiteLLM's proxy with its default of one worker.
func (r *llmRun) startLiteLLM(ctx context.Context) error {
	version, err := exec.CommandContext(ctx, filepath.Join(r.venv, "bin", "python"),
		"-c", "import importlib.metadata as m; print(m.version('litellm'))").Output()
	if err != nil {
		return fmt.Errorf("-litellm: %s has no litellm; run pip install 'litellm[proxy]' in it: %w", r.venv, err)
	}
	addrs, err := launch.FreeAddrs(1)
	if err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(addrs[0])
	p, err := r.start([]string{"LITELLM_LOCAL_MODEL_COST_MAP=True"}, // it would download its price list
		filepath.Join(r.venv, "bin", "litellm"), "--config", r.path("litellm.yaml"), "--host", host, "--port", port, "--telemetry", "False")
	if err != nil {
		return err
	}
	r.liteLLM = &candidate{name: "LiteLLM " + string(bytes.TrimSpace(version)), addrs: addrs, servers: []*process{p}}
	r.all = append(r.all, r.liteLLM)
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	return p.WaitPort(ctx, addrs[0])
}

func (r *llmRun) candidatesFor(w llmWorkload) []*candidate {
	return slices.DeleteFunc(slices.Clone(r.all), func(c *candidate) bool {
		return c == r.liteLLM && !w.hasLiteLLM || c.name == direct && w.isPerEvent || c.name == bareProxy && w.path == tokenizerPath
	})
}

// slice sends one uncounted call, which warms up c and begins a conversation, and then w's calls.
func (r *llmRun) slice(ctx context.Context, c *candidate, w llmWorkload) (*result, error) {
	if c == r.liteLLM && w.events > 0 {
		w.calls = 1 // one stream keeps its worker busy for seconds
	}
	url, bodies := "http://"+c.addrs[0]+w.path+"/v1/chat/completions", make([][]byte, w.calls+1)
	var err error
	for i, messages := range w.prompts(len(bodies)) {
		call := w
		if i == 0 {
			call.events = min(w.events, 1)
		}
		if bodies[i], err = call.body(messages); err != nil {
			return nil, err
		}
	}
	if _, err := callLLM(ctx, url, bodies[0]); err != nil {
		return nil, c.servers[0].Explain(err)
	}
	time.Sleep(settleTime)
	out := newResult()
	out.cpu, err = cpuDuring(c.servers, func() error {
		defer time.Sleep(settleTime)
		return sendCalls(ctx, url, bodies[1:], w.events > 0, &out.Tally)
	})
	return out, c.servers[0].Explain(err)
}

const (
	settleTime    = 50 * time.Millisecond // for a gateway's work after a response, which counts too
	streamStagger = 25 * time.Millisecond // so that a prompt does not wait for the previous one
)

func sendCalls(ctx context.Context, url string, bodies [][]byte, areConcurrent bool, tally *loadgen.Tally) error {
	took, errs := make([]time.Duration, len(bodies)), make([]error, len(bodies))
	var calls sync.WaitGroup
	for i, body := range bodies {
		calls.Go(func() { took[i], errs[i] = callLLM(ctx, url, body) })
		if areConcurrent {
			time.Sleep(streamStagger)
		} else {
			calls.Wait()
		}
	}
	calls.Wait()
	for _, d := range took {
		tally.Count(loadgen.Outcome{Allowed: true})
		tally.Latency.Record(d)
	}
	return cmp.Or(errs...)
}

// callLLM returns the time until the first byte of the response body, once it has read the rest.
func callLLM(ctx context.Context, url string, body []byte) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	r.Header = http.Header{"Authorization": {"Bearer " + llmKey}, "Content-Type": {"application/json"}}
	began := time.Now()
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	_, firstErr := io.ReadFull(resp.Body, make([]byte, 1))
	took := time.Since(began)
	rest, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK || !bytes.Contains(rest, []byte(`"stop"`)) {
		return 0, fmt.Errorf("status %d without a complete response: %.300s", resp.StatusCode, rest)
	}
	return took, errors.Join(firstErr, err)
}

func (r *llmRun) tables(gateways []*candidate, workloads []llmWorkload, measured []results) []byte {
	var calls, events page
	calls.head("call", "gateway", "CPU per call, ms", "added p50, ms")
	events.head("gateway", "CPU per streamed event, µs")
	for i, w := range workloads {
		title := w.name
		for _, c := range gateways {
			switch m := measured[i][c.name]; {
			case m == nil || c.name == direct:
			case w.isPerEvent:
				events.row(c.name, rounded(1000*m.cpuMillis()/float64(w.events), 3))
			default:
				calls.row(title, c.name, rounded(m.cpuMillis(), 3), rounded(m.p50Millis()-measured[i][direct].p50Millis(), 2))
				title = ""
			}
		}
	}
	calls.endTable()
	events.endTable()
	events.para("On %s.", r.conditions())
	return slices.Concat(calls.Bytes(), events.Bytes())
}
