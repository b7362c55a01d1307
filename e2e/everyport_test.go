package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	descriptorpb "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	envoypb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	typepb "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/transport/gubernatorpb"
)

// A takeFunc requests cost tokens from a slowly refilling bucket of the given size.
type takeFunc func(ctx context.Context, key string, size, cost int64) (allowed bool, err error)

// A clientPort is one protocol in which a node decides on requests.
type clientPort struct {
	name     string
	take     takeFunc
	maxKey   int   // bytes of a key; 0 for any length
	textOnly bool  // keys are UTF-8, and not empty
	maxSize  int64 // 0 for any size
	costOne  bool  // every request costs one token
}

// everyPort returns all protocols of n. It needs a route /SIZE per size, keyed by the query
// parameter "key", and the Envoy domain d.
func everyPort(n *harness.Node, conn *grpc.ClientConn) []clientPort {
	envoy := func(ctx context.Context, key string, size, cost int64) (bool, error) {
		resp, err := envoypb.NewRateLimitServiceClient(conn).ShouldRateLimit(ctx, envoyRequest(key, size, cost))
		return resp.GetOverallCode() == envoypb.RateLimitResponse_OK, err
	}
	envoyJSON := func(ctx context.Context, key string, size, cost int64) (bool, error) {
		body, err := protojson.Marshal(envoyRequest(key+"j", size, cost))
		if err != nil {
			return false, err
		}
		return postForDecision(ctx, "http://"+n.Addr.API+"/json", string(body), "")
	}
	gateway := func(ctx context.Context, key string, size, _ int64) (bool, error) {
		return postForDecision(ctx, fmt.Sprintf("http://%s/%d?key=%s", n.Addr.HTTP, size, url.QueryEscape(key)), "", "")
	}
	auth := func(ctx context.Context, key string, size, _ int64) (bool, error) {
		return postForDecision(ctx, fmt.Sprintf("http://%s/v1/auth/size%d", n.Addr.API, size), "", "/?key=a"+url.QueryEscape(key))
	}
	return []clientPort{
		{name: "HTTP", take: takeByAPI(n.HTTP()), textOnly: true, maxKey: 512},
		{name: "gRPC", take: takeByAPI(n.GRPC()), textOnly: true, maxKey: 512},
		{name: "gateway", take: gateway, costOne: true},
		{name: "auth", take: auth, costOne: true},
		{name: "Envoy", take: envoy, textOnly: true, maxSize: 1<<32 - 1},
		{name: "Envoy in JSON", take: envoyJSON, textOnly: true, maxSize: 1<<32 - 1},
		{name: "Gubernator's token bucket", take: takeByGubernator(conn, gubernatorpb.Algorithm_TOKEN_BUCKET), textOnly: true},
		{name: "Gubernator's leaky bucket", take: takeByGubernator(conn, gubernatorpb.Algorithm_LEAKY_BUCKET), textOnly: true},
		{name: "NORIA.CHECK", take: takeByRedis(n, 1, 1, func(key string, size, cost int64) []any {
			return []any{"NORIA.CHECK", key, quotaOf(size), "COST", cost}
		})},
		{name: "CL.THROTTLE", take: takeByRedis(n, 0, 0, func(key string, size, cost int64) []any {
			return []any{"CL.THROTTLE", key, size - 1, 1, 86400, cost}
		})},
		{name: "Spring", maxSize: 1e12, take: takeByRedis(n, 0, 1, func(key string, size, cost int64) []any {
			return []any{"EVALSHA", springScript, 2, key, "time", 1, size * 86400, "", cost * 86400}
		})},
		{name: "redis_rate", take: func(ctx context.Context, key string, size, cost int64) (bool, error) {
			resp, err := callRedis(ctx, n.Addr.Redis, "EVALSHA", redisRateScript, 1, key, size, 1, 86400, cost)
			return err == nil && resp[0] != "0", err
		}},
		{name: "rate-limiter-flexible", take: func(ctx context.Context, key string, size, cost int64) (bool, error) {
			resp, err := callRedis(ctx, n.Addr.Redis, "EVALSHA", flexibleScript, 1, key, cost, century, size, century)
			if err != nil {
				return false, err
			}
			consumed, err := strconv.ParseInt(resp[0], 10, 64)
			return consumed <= size, err
		}},
	}
}

// The SHA-1 sums of the libraries' scripts.
const (
	springScript    = "0ad5736ed1c04aae6ec194376c784b89b8c08a7a"
	redisRateScript = "f52a5b566060d79fd321d695df55bc918339c4aa"
	flexibleScript  = "a1de965f42e177aa339706bd580f049065eca79a"
)

// century is a window in seconds that outlasts any test.
const century int64 = 100 * 365 * 86400

func quotaOf(size int64) string {
	if size == 0 {
		return "deny"
	}
	return fmt.Sprintf("quota %d", size)
}

func takeByAPI(c harness.Client) takeFunc {
	return func(ctx context.Context, key string, size, cost int64) (bool, error) {
		resp, err := c.Check(ctx, harness.Check{Key: key, Limit: quotaOf(size), Cost: &cost})
		return resp.Allowed, err
	}
}

func envoyRequest(key string, size, cost int64) *envoypb.RateLimitRequest {
	return &envoypb.RateLimitRequest{Domain: "d", HitsAddend: uint32(cost), Descriptors: []*descriptorpb.RateLimitDescriptor{{
		Entries: []*descriptorpb.RateLimitDescriptor_Entry{{Key: "user", Value: key}},
		Limit:   &descriptorpb.RateLimitDescriptor_RateLimitOverride{RequestsPerUnit: uint32(size), Unit: typepb.RateLimitUnit_YEAR},
	}}}
}

func takeByGubernator(conn *grpc.ClientConn, a gubernatorpb.Algorithm) takeFunc {
	return func(ctx context.Context, key string, size, cost int64) (bool, error) {
		resp, err := gubernatorpb.NewV1Client(conn).GetRateLimits(ctx,
			&gubernatorpb.GetRateLimitsReq{Requests: []*gubernatorpb.RateLimitReq{{
				Name: "n", UniqueKey: key, Hits: cost, Limit: size, Duration: century * 1000, Algorithm: a,
			}}})
		if err != nil {
			return false, err
		}
		if first := resp.GetResponses()[0]; first.GetError() == "" {
			return first.GetStatus() == gubernatorpb.Status_UNDER_LIMIT, nil
		}
		return false, errors.New(resp.GetResponses()[0].GetError())
	}
}

// postForDecision reads the decision from the HTTP status. uri is the optional X-Forwarded-Uri.
func postForDecision(ctx context.Context, target, body, uri string) (bool, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, target, strings.NewReader(body))
	if err != nil {
		return false, err
	}
	if uri != "" {
		r.Header.Set("X-Forwarded-Uri", uri)
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if s := resp.StatusCode; s != http.StatusOK && s != http.StatusTooManyRequests && s != http.StatusForbidden { // 403 for the limit deny
		err = fmt.Errorf("status %d: %s", resp.StatusCode, text)
	}
	return resp.StatusCode == http.StatusOK, err
}

// takeByRedis returns a takeFunc for a command whose response has the value admitted at the given index.
func takeByRedis(n *harness.Node, index, admitted int, command func(key string, size, cost int64) []any) takeFunc {
	return func(ctx context.Context, key string, size, cost int64) (bool, error) {
		resp, err := callRedis(ctx, n.Addr.Redis, command(key, size, cost)...)
		return err == nil && resp[index] == strconv.Itoa(admitted), err
	}
}

// callRedis sends a command and returns its array reply, which must not contain line breaks.
func callRedis(ctx context.Context, addr string, words ...any) ([]string, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	command := fmt.Appendf(nil, "*%d\r\n", len(words))
	for _, word := range words {
		text := fmt.Sprint(word)
		command = fmt.Appendf(command, "$%d\r\n%s\r\n", len(text), text)
	}
	if _, err := conn.Write(command); err != nil {
		return nil, err
	}
	lines := bufio.NewScanner(conn)
	lines.Scan()
	count, err := strconv.Atoi(strings.TrimPrefix(lines.Text(), "*"))
	if err != nil {
		return nil, fmt.Errorf("the response is %q", lines.Text())
	}
	var elements []string
	for len(elements) < count && lines.Scan() {
		if !strings.HasPrefix(lines.Text(), "$") {
			elements = append(elements, strings.TrimPrefix(lines.Text(), ":"))
		}
	}
	if len(elements) < count {
		return nil, errors.Join(io.ErrUnexpectedEOF, lines.Err())
	}
	return elements, nil
}
