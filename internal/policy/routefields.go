package policy

import (
	"errors"
	"fmt"
	"math"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/noriahq/noria/internal/policy/strict"
)

func (a *builder) routeFields(r *Route) ([]field, func(position)) {
	return recordGatewayFields([]field{
		enumField("kind", "request protocol", &r.Kind, HTTP, OpenAI, Anthropic, MCP),
		listField("hosts", "hosts without a port, such as api.example.com or *.example.com (default: all)",
			valueSpec{kind: "host", maxBytes: maxHost}, &r.Hosts, "", parseHost),
		scalarField("path", "path to match, including all paths below it; {NAME} matches any one segment",
			valueSpec{kind: "path"}, &r.Path, "/", func(s string) (string, error) {
				r.ExactPath = s
				return parsePathPrefix(s)
			}),
		listField("methods", "HTTP methods to match; GET includes HEAD (default: all)",
			valueSpec{kind: "method", maxBytes: maxMethod}, &r.Methods, "", parseMethod),
		r.looseField(),
		r.anonymousField(),
		a.upstreamsField(r),
		omitFromHashIf(scalarField("all_addresses",
			"balance across all IP addresses of each upstream's host, as for a headless Service",
			valueSpec{kind: "bool", boolean: true}, &r.AllAddresses, "false", strict.YesNo), "false"),
		a.limitsField(r),
		a.schedulerField(r),
		omitFromHashIf(listField("cors",
			"allowed CORS origins, or * for all; the gateway responds to their preflight requests",
			valueSpec{kind: "origin"}, &r.CORS, "", parseOrigin), "[]"),
		omitFromHashIf(scalarField("forward_preflights",
			"forward the CORS preflights of other origins, which need no credentials; false rejects them",
			valueSpec{kind: "bool", boolean: true}, &r.ForwardPreflights, "true", strict.YesNo), "true"),
		headersField("headers to set on upstream requests, overriding the client's; for a key, see upstream_key", &r.Headers),
		r.identityHeadersField(),
		{
			name: "rejection", usage: "custom response bodies for requests that a limit denies", optional: true,
			section: func() ([]field, func(position)) { return a.rejectionFields(r) },
		},
		{
			name: "upstream_key", usage: "source of the upstream API key", optional: true,
			section: func() ([]field, func(position)) { return a.upstreamKeyFields(r) },
		},
		omitFromHashIf(scalarField("upstream_host",
			"Host header for upstream requests: a name, or keep for the client's (default: the upstream URL's host)",
			valueSpec{kind: "host"}, &r.UpstreamHost, "", parseUpstreamHost), ""),
		omitFromHashIf(scalarField("upstream_path", "replacement for path in upstream requests; / strips it",
			valueSpec{kind: "path"}, &r.UpstreamPath, "", parsePathPrefix), ""),
		omitFromHashIf(scalarField("upstream_idle", "idle timeout for upstream connections",
			valueSpec{kind: "duration"}, &r.UpstreamIdle, "4s", parseDuration(time.Millisecond, time.Hour)), "4s"),
		{
			name: "upstream_tls", usage: "TLS settings for https upstreams", optional: true,
			section: func() ([]field, func(position)) { return a.upstreamTLSFields(r) },
		},
		scalarField("retries", "maximum retries, when retrying is safe", integerSchema(0, 5), &r.Retries, "1", strict.Whole(0, 5)),
		scalarField("timeout", "maximum wait for the response to start (default: 1m, or 10m if kind is not http)",
			valueSpec{kind: "duration"}, &r.Timeout, "", parseDuration(time.Millisecond, time.Hour)),
		scalarField("read_timeout", "maximum pause in a request body",
			valueSpec{kind: "duration"}, &r.ReadTimeout, "1m", parseDuration(time.Millisecond, time.Hour)),
		scalarField("idle_timeout", "maximum pause in a response body",
			valueSpec{kind: "duration"}, &r.IdleTimeout, "5m", parseDuration(time.Millisecond, 24*time.Hour)),
		scalarField("max_header", "maximum request header size; raising it beyond 256 KiB requires a restart",
			valueSpec{kind: "size", integer: true, minimum: 1 << 10, maximum: 1 << 20}, &r.MaxHeader, "32KiB", parseSize(1<<10, 1<<20)),
		r.maxBodyField(),
		{name: "health", usage: "upstream health checks", section: func() ([]field, func(position)) { return r.healthFields() }},
		{
			name: "queue", usage: "request queuing, for a scheduler or limits with a queue",
			section: func() ([]field, func(position)) { return r.queueFields() },
		},
		{
			name: "llm", usage: "token metering, for kind openai or anthropic",
			section: func() ([]field, func(position)) { return a.llmFields(r) },
		},
		omitFromHashIf(field{
			name: "mcp", usage: "settings for kind mcp",
			section: func() ([]field, func(position)) { return a.mcpFields(r) },
		}, ""),
	}, &r.gatewayFields), func(at position) { a.finishRoute(r, at) }
}

func (r *Route) maxBodyField() field {
	f := scalarField("max_body",
		"maximum request body size; at most 100MiB if kind is not http (default: 32MiB on LLM routes, otherwise 10MiB, per message for gRPC)",
		valueSpec{kind: "size", integer: true, minimum: 0, maximum: 1 << 40}, &r.MaxBody, "", parseSize(0, 1<<40))
	set := f.setScalar
	r.MaxBodyPerMessage = true
	f.setScalar = func(v value) error {
		r.MaxBodyPerMessage = false
		return set(v)
	}
	return f
}

// looseField hashes the exact path for true, which makes a trailing slash significant. See also defaultMatching.
func (r *Route) looseField() field {
	return field{
		name: "loose", schema: valueSpec{kind: "bool", boolean: true},
		usage: "true also serves other spellings, and matches other methods with a body; false matches only exact requests " +
			"(default: other spellings meet the route's guards)",
		setScalar: func(v value) (err error) {
			r.Loose, err = strict.YesNo(v.text)
			r.Strict = !r.Loose
			return err
		},
		canon:  func() string { return "" },
		hashed: func(string) (string, bool) { return r.ExactPath, r.Loose },
	}
}

// defaultMatching returns a line to hash for each route that would behave differently with loose: false,
// and for each limit that also covers dated model names.
func (p *Policy) defaultMatching() (lines []string) {
	for _, r := range p.Routes {
		readsPath := slices.ContainsFunc(r.Limits, func(l *Limit) bool { return l.when != nil && l.when.readsPath })
		if !r.Loose && !r.Strict && (len(p.Routes) > 1 || r.dependsOnMethod || readsPath) {
			lines = append(lines, "spellings\x00"+r.Name)
		}
	}
	for _, l := range p.Limits {
		if l.when != nil && l.when.models.coverDates() {
			lines = append(lines, "dates\x00"+l.Name)
		}
	}
	return lines
}

func (a *builder) limitsField(r *Route) field {
	limits := []string{}
	return field{
		name: "limits", usage: "limits to apply; a request is charged to all or none, and can meet up to 1,000, including its scheduler's and upstreams'", schema: nameSchema(),
		setList: func(vs []value) []error {
			a.recordLimits(r, vs)
			r.Limits = []*Limit{}
			limits = valueTexts(vs)
			return nil
		},
		canon: func() string { return fmt.Sprintf("%q", limits) },
	}
}

// finishRoute registers r and sets its kind-dependent defaults.
func (a *builder) finishRoute(r *Route, at position) {
	if !a.quiet {
		a.routes = append(a.routes, r)
	}
	r.findPathParams()
	a.finishUpstreams(r, at)
	a.finishIdentityHeaders(r, at)
	a.finishCalls(r, at)
	if r.AllAddresses && (r.Kind == MCP || len(a.upstreams[r]) > 0) {
		a.addErrorf(at, "routes.%s has all_addresses, which requires plain URLs and a kind other than mcp; list the servers instead", r.Name)
	}
	if r.Timeout == 0 {
		r.Timeout = time.Minute
		if r.Kind != HTTP {
			r.Timeout = 10 * time.Minute
		}
	}
	if isUnset := r.MaxBodyPerMessage; isUnset {
		r.MaxBody = 10 << 20
		if r.Kind.isLLM() { // calls carry images and files
			r.MaxBody = 32 << 20
		}
	}
	if most := int64(maxLLMBody); r.Kind != HTTP && r.MaxBody > most {
		a.addErrorf(at, "routes.%s.max_body is %d bytes, expected at most %d for kind %s, which buffers bodies before forwarding them",
			r.Name, r.MaxBody, most, r.Kind)
	}
}

// maxLLMBody bounds buffered bodies, in bytes.
const maxLLMBody = 100 << 20

func checkUpstreamHeader(name string) error {
	if canonicalHeader(name) == "Host" {
		return errors.New("use upstream_host to set this header")
	}
	_, err := parseHeaderName(name)
	return err
}

func parseUpstreamHeader(s string) (string, error) {
	name, err := parseHeaderName(s)
	if name == "Content-Length" || name == "Connection" || name == "Transfer-Encoding" {
		return "", fmt.Errorf("%s is managed by the gateway; use another header", name)
	}
	return name, err
}

func headersField(usage string, headers *map[string]string) field {
	return field{
		name: "headers", usage: usage, placeholder: "HEADER", checkName: checkUpstreamHeader, schema: valueSpec{kind: "text"},
		put:   func(name string, v value) error { return setHeader(headers, name, v) },
		canon: func() string { return fmt.Sprintf("%q", *headers) },
	}
}

func setHeader(headers *map[string]string, name string, v value) error {
	if v.at.variable != "" {
		v.text = strings.TrimRight(v.text, "\r\n") // secrets often end with a newline
	}
	name, err := parseUpstreamHeader(name)
	switch {
	case err != nil:
		return err
	case !httpguts.ValidHeaderFieldValue(v.text):
		return errors.New("must not contain line breaks")
	}
	if *headers == nil {
		*headers = map[string]string{}
	}
	(*headers)[name] = v.text
	return nil
}

// recordLimits replaces the limit references of r, which must be the latest route.
func (a *builder) recordLimits(r *Route, vs []value) {
	for len(a.limitRefs) > 0 && a.limitRefs[len(a.limitRefs)-1].route == r {
		a.limitRefs = a.limitRefs[:len(a.limitRefs)-1]
	}
	for _, v := range vs {
		a.limitRefs = append(a.limitRefs, limitRef{route: r, name: v})
	}
}

func (r *Route) healthFields() ([]field, func(position)) {
	h := &r.Health
	return []field{
		scalarField("path", "path to GET; status 200 to 299 is healthy (default: no checks)",
			valueSpec{kind: "path"}, &h.Path, "", parsePathAndQuery),
		omitFromHashIf(scalarField("host", "Host header of health checks (default: the name in upstream_host, or the upstream URL's host)",
			valueSpec{kind: "host"}, &h.Host, "", parseHealthHost), ""),
		scalarField("interval", "health check interval",
			valueSpec{kind: "duration"}, &h.Interval, "5s", parseDuration(100*time.Millisecond, time.Hour)),
		scalarField("timeout", "health check timeout",
			valueSpec{kind: "duration"}, &h.Timeout, "2s", parseDuration(10*time.Millisecond, time.Minute)),
	}, func(position) {}
}

func (r *Route) queueFields() ([]field, func(position)) {
	q := &r.Queue
	return []field{
		scalarField("wait", "maximum time a request is queued",
			valueSpec{kind: "duration"}, &q.Wait, "30s", parseDuration(time.Millisecond, 10*time.Minute)),
		scalarField("requests", "maximum queued requests per node",
			integerSchema(0, 1_000_000), &q.Requests, "1000", strict.Whole(0, 1_000_000)),
	}, func(position) {}
}

func (a *builder) llmFields(r *Route) ([]field, func(position)) {
	l := &r.LLM
	reserve := enumField("reserve",
		"amount a call reserves: its likely cost, its maximum cost, or stream slices; usd limits require an explicit choice",
		&l.Reserve, reserveEstimate, "strict", "slices")
	setReserve := reserve.setScalar
	reserve.setScalar = func(v value) error {
		a.choseReserve = append(a.choseReserve, r)
		return setReserve(v)
	}
	table := []field{
		omitFromHashIf(reserve, reserveEstimate),
		omitFromHashIf(enumField("on_disconnect",
			"when a client abandons a stream: read on to the usage report, or cancel the stream and estimate its usage; "+
				"auto depends on reserve, and an explicit abort also cancels unstreamed calls",
			&l.OnDisconnect, "auto", "drain", "abort"), "auto"),
		omitFromHashIf(scalarField("slice", "output tokens reserved per slice, with reserve: slices",
			integerSchema(1, maxTokens), &l.Slice, "1024", strict.Whole[int64](1, maxTokens)), "1024"),
		whenSet(scalarField("default_max_tokens", "output tokens reserved when a request sets no maximum; unless it is set, token quotas reserve more",
			integerSchema(0, maxTokens), &l.DefaultMaxTokens, "1024", strict.Whole[int64](0, maxTokens)), &l.setsDefaultMaxTokens),
		omitFromHashIf(scalarField("reserve_at_most",
			"maximum output tokens reserved, even if the request asks for more; the excess is charged afterward (default: unlimited)",
			integerSchema(1, maxTokens), &l.ReserveAtMost, "", strict.Whole[int64](1, maxTokens)), "0"),
		scalarField("chars_per_token", "prompt characters per token, for estimates before the upstream reports usage",
			integerSchema(1, 100), &l.CharsPerToken, "4", strict.Whole[int64](1, 100)),
		enumField("tokenizer", "how prompt size is estimated: by characters or with an OpenAI tokenizer",
			&l.Tokenizer, "chars", "o200k", "cl100k"),
		omitFromHashIf(enumField("unknown_paths",
			"calls to unknown paths: reserve by body size and charge the reported usage, reject them, or charge nothing",
			&l.UnknownPaths, "count", "deny", "allow"), "count"),
		callsField(&l.Calls),
		omitFromHashIf(listField("allow_paths", "further paths to forward with calls: inference, such as /v1/rerank or GET /v1/files",
			valueSpec{kind: "path"}, &l.AllowPaths, "", parseAllowedPath), "[]"),
		omitFromHashIf(enumField("unmetered",
			"WebSockets, realtime sessions and fine-tuning, which a budget cannot meter: reject them, or forward them",
			&l.Unmetered, "deny", "allow"), "deny"),
		omitFromHashIf(scalarField("include_usage", "add stream_options to metered streams so that the upstream reports usage",
			valueSpec{kind: "bool", boolean: true}, &l.IncludeUsage, "true", strict.YesNo), "true"),
		omitFromHashIf(enumField("rejections",
			"status of a limit's rejection that lasts over a minute: 429, or 400 so that coding agents print it and stop",
			&l.Rejections, "standard", "final"), "standard"),
		weightsField("usage weights per model; unlisted models use the longest matching name ending in *, or default",
			&l.Weights, &l.moreWeights),
	}
	return table, func(at position) {
		if !r.Kind.isLLM() {
			a.addErrorf(at, "routes.%s has llm, which requires kind openai or anthropic", r.Name)
		}
		if l.ReserveAtMost > 0 && l.Reserve != reserveEstimate {
			a.addErrorf(at, "routes.%s.llm has both reserve_at_most, which lets a response exceed its reservation, and reserve: %s, which does not; remove one",
				r.Name, l.Reserve)
		}
	}
}

func (a *builder) mcpFields(r *Route) ([]field, func(position)) {
	table := []field{
		omitFromHashIf(enumField("unmetered", "WebSockets and other tunnels, whose messages no limit can count: reject them, or forward them",
			&r.MCP.Unmetered, "deny", "allow"), "deny"),
	}
	return table, func(at position) {
		if r.Kind != MCP {
			a.addErrorf(at, "routes.%s has mcp, which requires kind mcp", r.Name)
		}
	}
}

// reserveEstimate is the default of LLM.Reserve.
const reserveEstimate = "estimate"

// AdaptsToQuotas reports whether no setting sizes the reservations, so that the gateway sizes those
// of token quotas by what is left.
func (l *LLM) AdaptsToQuotas() bool {
	return l.Reserve == reserveEstimate && !l.setsDefaultMaxTokens && l.ReserveAtMost == 0
}

// defaultReservations returns a line to hash for each route that would behave differently with
// default_max_tokens: 1024.
func (p *Policy) defaultReservations() (lines []string) {
	isTokenQuota := func(l *Limit) bool { return l.Unit == LLMTokens && slices.ContainsFunc(l.amounts(), isQuota) }
	for _, r := range p.Routes {
		if r.LLM.AdaptsToQuotas() && slices.ContainsFunc(r.Limits, isTokenQuota) {
			lines = append(lines, "quota reservations\x00"+r.Name)
		}
	}
	return lines
}

// callsField leaves *to empty unless llm.calls is set. See finishCalls.
func callsField(to *string) field {
	f := enumField("calls",
		"requests to forward: all, or only model calls, model lists and token counting, which blocks access to stored files "+
			"(default: inference if the route has a credential, otherwise all)",
		to, "all", "inference")
	*to, f.defaultText = "", ""
	f.hashed = func(canon string) (string, bool) { return canon, canon == "inference" }
	return f
}

// finishCalls sets the default of llm.calls. Callers who share an account also share what it stores.
func (a *builder) finishCalls(r *Route, at position) {
	l := &r.LLM
	if l.Calls == "" {
		l.Calls = "all"
		if r.Kind.isLLM() && r.HasCredential() {
			l.Calls = "inference"
		}
	}
	if len(l.AllowPaths) > 0 && l.Calls != "inference" {
		a.addErrorf(at, "routes.%s.llm has allow_paths, which requires calls: inference; set it, or remove allow_paths", r.Name)
	}
}

// maxTokens bounds reserved output tokens.
const maxTokens = 100_000_000

// Bounds in bytes.
const (
	maxHost   = 253 // as in DNS
	maxMethod = 32
)

func parseHost(s string) (string, error) {
	s = strings.ToLower(strings.TrimSuffix(s, "."))
	name := strings.TrimPrefix(s, "*.")
	if err := checkLength(name, maxHost); err != nil {
		return "", err
	}
	if name == "" || strings.ContainsAny(name, "*/@ ") || !httpguts.ValidHostHeader(name) {
		return "", errors.New("expected a host such as api.example.com, or *.example.com for all subdomains")
	}
	if normalizeHost(name) != name {
		return "", errors.New("remove the port: a route matches all ports")
	}
	return s, nil
}

// parseOrigin returns a CORS origin as browsers send it.
func parseOrigin(s string) (string, error) {
	u, err := url.Parse(s)
	switch {
	case s == "*":
		return s, nil
	case err != nil || u.Scheme == "" || u.Host == "" || u.Path != "" || u.RawQuery != "" || u.Fragment != "" ||
		u.User != nil || strings.Contains(s, "*"):
		return "", errors.New("expected an origin such as https://app.example.com, without a path, or *")
	}
	port := u.Port()
	if u.Scheme == "https" && port == "443" || u.Scheme == "http" && port == "80" { // browsers leave it out
		return u.Scheme + "://" + strings.ToLower(strings.TrimSuffix(u.Host, ":"+port)), nil
	}
	return u.Scheme + "://" + strings.ToLower(u.Host), nil
}

func parsePathPrefix(s string) (string, error) {
	if !strings.HasPrefix(s, "/") || strings.ContainsAny(s, "?#") {
		return "", errors.New("expected a path that starts with /, such as /v1")
	}
	if clean := path.Clean(s); clean != strings.TrimSuffix(s, "/") && s != "/" {
		return "", fmt.Errorf("must not contain ., .. or //; use %s", clean)
	}
	return path.Clean(s), nil
}

// parseAllowedPath returns an entry of LLM.AllowPaths.
func parseAllowedPath(s string) (string, error) {
	prefix := ""
	if first, rest, ok := strings.Cut(s, " "); ok && !strings.HasPrefix(s, "/") {
		method, err := parseMethod(first)
		if err != nil {
			return "", err
		}
		prefix, s = method+" ", strings.TrimSpace(rest)
	}
	if strings.ContainsAny(s, `*;%\ `) {
		return "", errors.New("expected one literal path such as /v1/files or GET /v1/files, which includes its subpaths")
	}
	p, err := parsePathPrefix(s)
	return prefix + p, err
}

func parsePathAndQuery(s string) (string, error) {
	if _, err := url.ParseRequestURI(s); err != nil || !strings.HasPrefix(s, "/") {
		return "", errors.New("expected a path that starts with /, such as /healthz")
	}
	return s, nil
}

func parseMethod(s string) (string, error) {
	s = strings.ToUpper(s)
	if err := checkLength(s, maxMethod); err != nil {
		return "", err
	}
	if !httpguts.ValidHeaderFieldName(s) {
		return "", errors.New("expected a method such as GET")
	}
	return s, nil
}

func parseDuration(least, most time.Duration) func(string) (time.Duration, error) {
	return strict.Duration(least, most)
}

func parseSize(least, most int64) func(string) (int64, error) {
	return func(s string) (int64, error) {
		digits, unit := s, int64(1)
		for i, word := range []string{"KiB", "MiB", "GiB"} {
			if rest, ok := strings.CutSuffix(s, word); ok {
				digits, unit = strings.TrimSpace(rest), 1<<(10*(i+1))
			}
		}
		n, err := strconv.ParseInt(strings.ReplaceAll(digits, "_", ""), 10, 64)
		if err != nil || n < 0 || n > math.MaxInt64/unit || n*unit < least || n*unit > most {
			return 0, fmt.Errorf("expected a size from %d to %d bytes, such as 64KiB or 10MiB", least, most)
		}
		return n * unit, nil
	}
}
