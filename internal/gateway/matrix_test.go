package gateway_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

// The matrix sends one request, the subject, through a gateway on real sockets, to an upstream with
// one fault. It combines the values of the factors below, and checks these rules for each combination:
//
//  1. A request that is not idempotent runs at most once.
//  2. A request that provably did not run is sent again, unless retries is 0 or its body exceeds 64 KiB.
//  3. Every request ends by a timeout or when its client leaves, and then holds no slot, reservation or goroutine.
//  4. The subject delays no other request, even on the same HTTP/2 connection.
//  5. A failing name server changes nothing, and "no such name" removes the servers.
//  6. What works directly works through the gateway.
//
// It measures no time. A request that must not wait has timeouts of an hour, so that waiting is a hang.

var (
	matrixSeed = flag.Uint64("matrix-seed", 1, "the seed of the matrix")
	matrixSize = flag.Int("matrix-size", 3000, "the number of random combinations in the long tier")
	matrixHang = flag.Duration("matrix-hang", time.Minute, "the wait after which the matrix reports a hang")
	matrixOnly = flag.String("matrix-only", "", "run only the combinations that have all of these comma-separated values")
)

// The values of the factors. Each belongs to only one.
const (
	httpRoute, llmRoute, mcpRoute       = "http", "llm", "mcp"
	unscheduled, scheduled              = "unscheduled", "scheduled"
	withRetries, withoutRetries         = "retries", "no-retries"
	http1Upstream, h2cUpstream, h2TLS   = "to-http1", "to-h2c", "to-h2-tls"
	singleServer, secondServer          = "one-server", "two-servers"
	byAddress, byName, byAllAddresses   = "by-address", "by-name", "all-addresses"
	http1Client, http2Client            = "from-http1", "from-http2"
	clientStays, clientLeaves           = "stays", "leaves"
	getRequest, postRequest, keyedPost  = "get", "post", "idempotent-post"
	emptyPost, chunkedPost, largeUpload = "empty-post", "chunked-post", "upload"
	upgradeRequest, grpcCall, malformed = "upgrade", "grpc", "malformed"

	noFault, refusal, reset, goAway = "no-fault", "refusal", "reset", "goaway"
	protocolError                   = "protocol-error" // a reset that net/http takes for a refused stream
	hangsUnread, hangsAfterReading  = "hang-before-reading", "hang-after-reading"
	throttles, fails, limited       = "429", "5xx", "limit-exceeded"
	overloaded                      = "503" // or 529
	servFail, nxDomain, reload      = "servfail", "nxdomain", "reload"
)

func factors() [][]string {
	return [][]string{
		{
			noFault, refusal, reset, protocolError, goAway, hangsUnread, hangsAfterReading, throttles, fails, limited,
			overloaded, servFail, nxDomain, reload,
		},
		{getRequest, postRequest, keyedPost, emptyPost, chunkedPost, largeUpload, upgradeRequest, grpcCall, malformed},
		{httpRoute, llmRoute, mcpRoute},
		{unscheduled, scheduled},
		{withRetries, withoutRetries},
		{http1Upstream, h2cUpstream, h2TLS},
		{singleServer, secondServer},
		{byAddress, byName, byAllAddresses},
		{http1Client, http2Client},
		{clientStays, clientLeaves},
	}
}

// A combination has one value of each factor, or of some while it is generated.
type combination []string

// has reports whether c has any of the values.
func (c combination) has(values ...string) bool {
	return slices.ContainsFunc(values, func(v string) bool { return slices.Contains(c, v) })
}

// isPossible excludes only what the protocols or the policy rule out.
func (c combination) isPossible() bool {
	return !(c.has(upgradeRequest) && c.has(http2Client, goAway, protocolError) ||
		c.has(grpcCall) && c.has(http1Client, http1Upstream, llmRoute, mcpRoute) ||
		c.has(emptyPost) && c.has(llmRoute, mcpRoute) ||
		c.has(goAway, protocolError) && c.has(http1Upstream) ||
		c.has(servFail, nxDomain) && c.has(byAddress) || c.has(mcpRoute) && c.has(byAllAddresses))
}

// complete returns a random possible combination with the values of c.
func (c combination) complete(random *rand.Rand) combination {
	for {
		var all combination
		for _, values := range factors() {
			i := slices.IndexFunc(values, func(v string) bool { return c.has(v) })
			if i < 0 {
				i = random.IntN(len(values))
			}
			all = append(all, values[i])
		}
		if all.isPossible() {
			return all
		}
	}
}

// cover returns combinations that together have each of the wanted sets of values.
func cover(random *rand.Rand, wanted []combination) (all []combination) {
	for len(wanted) > 0 {
		isIn := func(c combination) func(combination) bool {
			return func(w combination) bool { return !slices.ContainsFunc(w, func(v string) bool { return !c.has(v) }) }
		}
		var best combination
		for most, tries := 0, 0; tries < 10; tries++ {
			c := wanted[0].complete(random)
			if n := len(wanted) - len(slices.DeleteFunc(slices.Clone(wanted), isIn(c))); n > most {
				best, most = c, n
			}
		}
		all, wanted = append(all, best), slices.DeleteFunc(wanted, isIn(best))
	}
	return all
}

// gateCombinations cover every possible pair of values. Each fault also meets each request where the
// rules demand the most: with retries and a client that stays, at a second server and in a scheduler.
func gateCombinations(random *rand.Rand) []combination {
	var wanted []combination
	all := factors()
	for _, fault := range all[0] {
		for _, request := range all[1] {
			for _, route := range all[2] {
				wanted = append(wanted, combination{fault, request, route, withRetries, clientStays, unscheduled, secondServer})
			}
			wanted = append(wanted, combination{fault, request, httpRoute, withRetries, clientStays, scheduled})
		}
	}
	for _, upstream := range all[5] { // net/http resends and multiplexes differently in each protocol
		for _, c := range []combination{{reset, emptyPost}, {protocolError, emptyPost}, {hangsUnread, largeUpload}} {
			wanted = append(wanted, append(c, upstream, httpRoute, withRetries, clientStays, unscheduled, singleServer))
		}
	}
	wanted = append(wanted, combination{goAway, postRequest, mcpRoute, withoutRetries, clientStays}) // its body could be resent
	for i, first := range all {
		for _, a := range first {
			for _, b := range slices.Concat(all[i+1:]...) {
				wanted = append(wanted, combination{a, b})
			}
		}
	}
	return cover(random, slices.DeleteFunc(wanted, func(c combination) bool { return !c.isPossible() }))
}

func TestMatrix(t *testing.T) {
	testtier.Realtime(t)
	runMatrix(t, gateCombinations(rand.New(rand.NewPCG(*matrixSeed, 0))))
}

func TestMatrixAtLength(t *testing.T) {
	testtier.Long(t)
	random, all := rand.New(rand.NewPCG(*matrixSeed, 0)), make([]combination, *matrixSize)
	for i := range all {
		all[i] = combination(strings.Split(*matrixOnly, ",")).complete(random)
	}
	runMatrix(t, all)
}

// matrixWorkers is the number of concurrent combinations. Most of their time is spent waiting.
const matrixWorkers = 6

func runMatrix(t *testing.T, all []combination) {
	t.Helper()
	shared := newMatrixShared(t, noriatest.Start(t))
	slots := make(chan struct{}, matrixWorkers)
	var running sync.WaitGroup
	var failures atomic.Int64
	for i, c := range all {
		if slices.ContainsFunc(strings.Split(*matrixOnly, ","), func(v string) bool { return v != "" && !c.has(v) }) {
			continue
		}
		slots <- struct{}{}
		if failures.Load() >= matrixWorkers { // each may have waited for a hang
			break
		}
		running.Go(func() {
			defer func() { <-slots }()
			run := func(t *testing.T) { runCombination(t, shared, c, i, rand.New(rand.NewPCG(*matrixSeed, uint64(i)))) }
			if !t.Run(fmt.Sprint(i, ",", strings.Join(c, ",")), run) {
				failures.Add(1)
			}
		})
	}
	running.Wait()
	t.Logf("%d combinations of seed %d", len(all), *matrixSeed)
}
