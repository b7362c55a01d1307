package commands

import (
	"context"
	"fmt"
	"math"
	"net"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy/strict"
	"github.com/noriahq/noria/transport/api"
)

// bench has the settings of the command bench.
type bench struct {
	targets []target

	concurrency int
	rate        int // requests per second; 0 runs a closed loop
	duration    time.Duration
	requests    int // 0 for no limit
	timeout     time.Duration
	access      access

	limit     bucket.Limit
	limitText string // limit as text, formatted once for all requests
	cost      int
	batch     int // checks per request
	stream    bool
	keys      keySpace

	allowRemote bool
	out         output
}

// A target is a node to ask.
type target struct {
	addr string
	http bool
}

// newBench returns the command bench.
func newBench(p *process) *cobra.Command {
	var b bench
	cmd := &cobra.Command{
		Use:   "bench [TARGET]...",
		Short: "Measure how fast nodes answer",
		Long: `Sends requests to nodes, as fast as they answer or at a steady rate, and reports the latency of answers.

A target is HOST:PORT or grpc://HOST:PORT for the gRPC API, or http://HOST:PORT for the HTTP API. The default is
127.0.0.1:8081. Several targets are asked in turn.

Without --rate, each of --concurrency callers sends a new request as soon as the last one was answered (closed loop). With
--rate, requests start at fixed times, and the latency counts from that time, so it includes delays that are due to slow
answers (open loop). Then --concurrency limits the number of requests in progress.

A run ends after --duration, after --requests, or at SIGINT, and then always prints its report.`,
		Example: `  noria bench
  noria bench --rate 5000 --keys 100000 --dist zipf --duration 30s
  noria bench 127.0.0.1:8081 127.0.0.1:8091 --stream --concurrency 64
  noria bench http://127.0.0.1:8083 --requests 10000 --output json`,
		Args: func(_ *cobra.Command, args []string) (err error) {
			b.targets, err = parseTargets(args)
			return err
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := b.check(cmd); err != nil {
				return err
			}
			return b.run(cmd.Context(), p)
		},
	}
	b.addFlags(section{flags: cmd.Flags(), name: "bench"})
	addOutput(section{flags: cmd.Flags(), name: "client"}, &b.out)
	return cmd
}

// The bounds of a run.
const (
	maxCallers  = 10_000
	maxBenchKey = 100_000_000
	maxRate     = 10_000_000
	maxDuration = 24 * time.Hour
)

// addFlags defines the flags of b.
func (b *bench) addFlags(s section) {
	s.add("concurrency", "concurrency", "number of `CALLERS` that ask at the same time", of(&b.concurrency, "number", "32", whole(1, maxCallers)))
	s.add("rate", "rate", "`REQUESTS` to send per second; with 0, each caller sends the next one when it has its answer", of(&b.rate, "number", "0", whole(0, maxRate)))
	s.add("duration", "duration", "`TIME` for which requests are sent", of(&b.duration, "duration", "10s", duration(time.Millisecond, maxDuration)))
	s.add("requests", "requests", "maximum number of `REQUESTS`; 0 for no maximum", of(&b.requests, "number", "0", whole(0, math.MaxInt)))
	s.add("timeout", "timeout", "maximum `TIME` to wait for an answer", of(&b.timeout, "duration", "5s", duration(time.Millisecond, time.Hour)))
	addAccess(section{flags: s.flags, name: "client"}, &b.access)
	s.add("limit", "limit", "`LIMIT` of every key", of(&b.limit, "limit", "100/s burst 200", bucket.ParseLimit))
	s.add("cost", "cost", "`TOKENS` that each check takes", of(&b.cost, "number", "1", whole(0, bucket.MaxQuota)))
	s.add("keys", "keys", "`NUMBER` of different keys", of(&b.keys.number, "number", "10000", whole(1, maxBenchKey)))
	s.add("dist", "dist", "how often each key is used: uniform, zipf (a few keys often) or hot (one key in nine of ten requests)", of(&b.keys.dist, "word", "uniform", choice("uniform", "zipf", "hot")))
	s.add("prefix", "prefix", "`TEXT` at the beginning of all keys; a number follows", of(&b.keys.prefix, "text", "bench:", text))
	s.add("seed", "seed", "`NUMBER` that determines the order of the keys", of(&b.keys.seed, "number", "1", whole(0, math.MaxInt)))
	s.add("batch", "batch", "`CHECKS` in each request, which are charged together or not at all", of(&b.batch, "number", "1", whole(1, api.MaxChecks)))
	s.toggle("stream", "stream", "ask on one stream per target instead of a call for each request; gRPC only", &b.stream)
	s.toggle("allow-remote", "allow_remote", "ask nodes on other machines, too", &b.allowRemote)
}

// parseTargets reads the targets on a command line.
func parseTargets(args []string) ([]target, error) {
	if len(args) == 0 {
		args = []string{"127.0.0.1:8081"}
	}
	targets := make([]target, len(args))
	for i, a := range args {
		addr, isHTTP := strings.CutPrefix(strings.TrimSuffix(a, "/"), "http://")
		addr = strings.TrimPrefix(addr, "grpc://")
		addr, err := remote(addr)
		if err != nil {
			return nil, usagef("target %q: want HOST:PORT, grpc://HOST:PORT or http://HOST:PORT", strict.Shown(a))
		}
		targets[i] = target{addr: addr, http: isHTTP}
	}
	return targets, nil
}

// check completes b. It returns an error if settings contradict each other.
func (b *bench) check(cmd *cobra.Command) error {
	b.limitText = b.limit.String()
	if b.requests > 0 && !cmd.Flags().Changed("duration") {
		b.duration = maxDuration
	}
	if b.batch > b.keys.number {
		return usagef("--batch is %d and --keys %d: want at least as many keys, because a request has each one once", b.batch, b.keys.number)
	}
	for _, t := range b.targets {
		if b.stream && t.http {
			return usagef("--stream goes with gRPC targets only, %s is HTTP", t.addr)
		}
		if !b.allowRemote && !isLoopback(t.addr) {
			host, _, _ := net.SplitHostPort(t.addr)
			return usagef("%s is not this machine: --allow-remote allows to load it", host)
		}
	}
	return nil
}

// run sends the requests and prints the report.
func (b *bench) run(ctx context.Context, p *process) error {
	callers, err := b.connect(ctx)
	if err != nil {
		return err
	}
	l := newLoad(b, callers)
	defer l.close()
	stop := l.watch(p)
	took := l.run(ctx)
	stop()
	r := l.report(took)
	if err := b.out.print(p.stdout, r, r.text); err != nil {
		return err
	}
	if r.Requests > 0 && r.Errors == r.Requests {
		return &exit{status: statusUnreachable, err: fmt.Errorf("no request was answered: %s", r.commonest())}
	}
	return nil
}
