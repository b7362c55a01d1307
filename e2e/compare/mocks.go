package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"time"
)

const (
	upstreamCommand = "upstream" // serves an API and an LLM provider
	proxyCommand    = "proxy"    // a reverse proxy without limits; its argument is the upstream's address

	direct    = "upstream" // the baseline for latency
	bareProxy = "bare Go proxy"

	servingPrefix = "serving on "
)

// startMocks starts the upstream, and the bare proxy in front of it.
func (c *comparison) startMocks(ctx context.Context) (upstream, bare *candidate, err error) {
	if upstream, err = c.startMock(ctx, direct, upstreamCommand); err != nil {
		return nil, nil, err
	}
	bare, err = c.startMock(ctx, bareProxy, proxyCommand, upstream.addrs[0])
	return upstream, bare, err
}

func (c *comparison) startMock(ctx context.Context, name string, args ...string) (*candidate, error) {
	p, err := c.startSelf(args...)
	if err != nil {
		return nil, err
	}
	line, err := p.find(ctx, servingPrefix)
	return &candidate{name: name, addrs: []string{strings.TrimPrefix(line, servingPrefix)}, servers: []*process{p}}, err
}

// serve prints the address of a free port, and serves h there until ctx ends.
func serve(ctx context.Context, h http.HandlerFunc, stdout io.Writer) error {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { l.Close() })
	fmt.Fprintf(stdout, "%s%s\n", servingPrefix, l.Addr())
	return http.Serve(l, h)
}

// serveBareProxy is the least that a Go gateway can cost, with reused connections and buffers.
func serveBareProxy(ctx context.Context, args []string, stdout io.Writer) error {
	if len(args) != 1 {
		return fmt.Errorf("arguments are %q, want the upstream's address", args)
	}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: args[0]})
	proxy.Transport = &http.Transport{MaxIdleConnsPerHost: gatewayCallers, DisableCompression: true}
	proxy.BufferPool = &bufferPool{sync.Pool{New: func() any { return new(copyBuffer) }}}
	return serve(ctx, func(w http.ResponseWriter, r *http.Request) {
		// Otherwise a fast response closes the request body under the transport, which aborts the stream.
		_ = http.NewResponseController(w).EnableFullDuplex() // HTTP/1 supports it
		proxy.ServeHTTP(w, r)
	}, stdout)
}

type (
	copyBuffer [32 << 10]byte
	bufferPool struct{ pool sync.Pool }
)

func (p *bufferPool) Get() []byte  { return p.pool.Get().(*copyBuffer)[:] }
func (p *bufferPool) Put(b []byte) { p.pool.Put((*copyBuffer)(b)) }

// serveUpstream responds to a POST as an OpenAI provider, and to other requests with 1 KB.
func serveUpstream(ctx context.Context, _ []string, stdout io.Writer) error {
	document := fmt.Appendf(nil, "%q", strings.Repeat("0123456789", 100))
	return serve(ctx, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if r.Method == http.MethodPost {
			serveCompletion(w, r)
			return
		}
		_, _ = w.Write(document) // the client counts failures
	}, stdout)
}

// eventInterval is long enough that a proxy which keeps up reads and writes each event separately.
const eventInterval = 2 * time.Millisecond

// serveCompletion responds with max_tokens tokens. It searches the request instead of parsing it,
// so that large prompts leave the CPU to the gateways.
func serveCompletion(w http.ResponseWriter, r *http.Request) {
	body := make([]byte, max(r.ContentLength, 0))
	_, err := io.ReadFull(r.Body, body)
	_, rest, _ := bytes.Cut(body, []byte(`"max_tokens":`))
	var tokens int
	if err == nil {
		_, err = fmt.Fscanf(bytes.NewReader(rest), "%d", &tokens)
	}
	if err != nil {
		http.Error(w, "read max_tokens: "+err.Error(), http.StatusBadRequest)
		return
	}
	const head = `{"id":"chatcmpl-0123456789abcdefghijklmnopqrs","created":1700000000,"model":"demo","system_fingerprint":"fp_0123456789",`
	usage := fmt.Sprintf(`"usage":{"prompt_tokens":%d,"completion_tokens":%d,"total_tokens":%d}`, len(body)/4, tokens, len(body)/4+tokens)
	if !bytes.Contains(body, []byte(`"stream":true`)) {
		fmt.Fprintf(w, head+`"object":"chat.completion","choices":[{"index":0,"message":{"role":"assistant","content":%q},`+
			`"finish_reason":"stop"}],%s}`, strings.Repeat(" word", tokens), usage)
		return
	}
	const event = "data: " + head + `"object":"chat.completion.chunk",`
	w.Header().Set("Content-Type", "text/event-stream")
	for i := range tokens { // the tokens differ, because LiteLLM aborts a stream that repeats itself
		fmt.Fprintf(w, event+`"choices":[{"index":0,"delta":{"content":" w%d"},"logprobs":null,"finish_reason":null}],"usage":null}`+"\n\n", i)
		if http.NewResponseController(w).Flush() != nil {
			return
		}
		time.Sleep(eventInterval)
	}
	fmt.Fprint(w, event+`"choices":[{"index":0,"delta":{},"finish_reason":"stop"}],"usage":null}`+"\n\n",
		event+`"choices":[],`+usage+"}\n\n", "data: [DONE]\n\n")
}
