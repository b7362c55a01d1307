// Package benchcmd implements noria bench on top of package internal/chaos/bench.
package benchcmd

import (
	"context"
	"fmt"
	"math"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/ctl"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/chaos/bench"
	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/noriapb"
)

type benchRun struct {
	bench.Config
	targets     []target
	access      ctl.Access
	limit       bucket.Limit
	allowRemote bool
	out         cli.Output
}

type target struct {
	addr string
	http bool
}

// New returns the bench command.
func New(p *cli.Process) *cobra.Command {
	var b benchRun
	cmd := &cobra.Command{
		Use:   "bench [TARGET]...",
		Short: "Measure throughput and latency",
		Long: `Sends requests to nodes, at full speed or a fixed rate, and reports latency.

A target is HOST:PORT or grpc://HOST:PORT for gRPC, or http://HOST:PORT for HTTP. The default is 127.0.0.1:8081.
Multiple targets are used round-robin.

Without --rate, each of --concurrency callers sends its next request as soon as it gets a response (closed loop). With
--rate, requests follow a fixed schedule (open loop), and --concurrency caps the requests in flight. Latency is then
measured from the scheduled time, so it includes delays caused by slow responses.

A run ends after --duration or --requests, or on SIGINT, and always prints its report.`,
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
	b.addFlags(cli.Section{Flags: cmd.Flags(), Name: "bench"})
	cli.AddOutput(cli.Section{Flags: cmd.Flags(), Name: "client"}, &b.out)
	return cmd
}

// The bounds of a run.
const (
	maxCallers  = 10_000
	maxBenchKey = 100_000_000
	maxRate     = 10_000_000
	maxDuration = 24 * time.Hour
)

func (b *benchRun) addFlags(s cli.Section) {
	s.Add("concurrency", "concurrency", "number of concurrent `CALLERS`",
		cli.Of(&b.Concurrency, "number", "32", cli.IntRange(1, maxCallers)))
	s.Add("rate", "rate", "`REQUESTS` per second; 0 means as fast as responses arrive",
		cli.Of(&b.Rate, "number", "0", cli.IntRange(0, maxRate)))
	s.Add("duration", "duration", "`TIME` to send requests for",
		cli.Of(&b.Duration, "duration", "10s", cli.Duration(time.Millisecond, maxDuration)))
	s.Add("requests", "requests", "maximum number of `REQUESTS`; 0 means unlimited",
		cli.Of(&b.Requests, "number", "0", cli.IntRange(0, math.MaxInt)))
	s.Add("timeout", "timeout", "maximum `TIME` to wait for a response",
		cli.Of(&b.Timeout, "duration", "5s", cli.Duration(time.Millisecond, time.Hour)))
	ctl.AddAccess(cli.Section{Flags: s.Flags, Name: "client"}, &b.access)
	s.Add("limit", "limit", "`LIMIT` for every key", cli.Of(&b.limit, "limit", "100/s burst 200", bucket.ParseLimit))
	s.Add("cost", "cost", "`TOKENS` per check", cli.Of(&b.Cost, "number", "1", cli.IntRange(0, min(bucket.MaxQuota, math.MaxInt))))
	s.Add("keys", "keys", "`NUMBER` of distinct keys", cli.Of(&b.Keys, "number", "10000", cli.IntRange(1, maxBenchKey)))
	s.Add("dist", "dist", "key distribution: uniform, zipf (a few popular keys) or hot (one key gets nine in ten requests)",
		cli.Of(&b.Dist, "word", "uniform", cli.Choice("uniform", "zipf", "hot")))
	s.Add("prefix", "prefix", "key prefix `TEXT`, followed by a number", cli.Of(&b.Prefix, "text", "bench:", cli.Text))
	s.Add("seed", "seed", "`NUMBER` that seeds the key order", cli.Of(&b.Seed, "number", "1", cli.IntRange(0, math.MaxInt)))
	s.Add("batch", "batch", "`CHECKS` per request, charged all or nothing", cli.Of(&b.Batch, "number", "1", cli.IntRange(1, api.MaxChecks)))
	s.Toggle("stream", "stream", "use one stream per target instead of unary calls; gRPC only", &b.Stream)
	s.Toggle("allow-remote", "allow_remote", "allow targets on other machines", &b.allowRemote)
}

func parseTargets(args []string) ([]target, error) {
	if len(args) == 0 {
		args = []string{"127.0.0.1:8081"}
	}
	targets := make([]target, len(args))
	for i, a := range args {
		addr, isHTTP := strings.CutPrefix(strings.TrimSuffix(a, "/"), "http://")
		addr = strings.TrimPrefix(addr, "grpc://")
		addr, err := cli.DialAddr(addr)
		if err != nil {
			return nil, cli.Usagef("target %q: expected HOST:PORT, grpc://HOST:PORT or http://HOST:PORT", strict.Shown(a))
		}
		targets[i] = target{addr: addr, http: isHTTP}
	}
	return targets, nil
}

// check fills in derived settings and rejects conflicting ones.
func (b *benchRun) check(cmd *cobra.Command) error {
	b.Limit = b.limit.String()
	if b.Requests > 0 && !cmd.Flags().Changed("duration") {
		b.Duration = maxDuration
	}
	if b.Batch > b.Keys {
		return cli.Usagef("--batch %d exceeds --keys %d: a request cannot repeat a key, so raise --keys", b.Batch, b.Keys)
	}
	for _, t := range b.targets {
		if b.Stream && t.http {
			return cli.Usagef("--stream requires gRPC targets, but %s is HTTP", t.addr)
		}
		if !b.allowRemote && !settings.IsLoopback(t.addr) {
			host, _, _ := net.SplitHostPort(t.addr)
			return cli.Usagef("%s is not this machine: pass --allow-remote to send load to it", host)
		}
	}
	return nil
}

func (b *benchRun) run(ctx context.Context, p *cli.Process) error {
	for _, t := range b.targets {
		if err := b.probe(ctx, t); err != nil {
			return err
		}
		connected, err := b.connect(t)
		if err != nil {
			return err
		}
		b.Targets = append(b.Targets, connected)
	}
	if cli.IsTerminal(p.Stderr) {
		b.Watch = benchProgress(p.Stderr)
	}
	r := report(bench.Run(ctx, b.Config))
	if b.Watch != nil {
		fmt.Fprint(p.Stderr, "\r\x1b[K")
	}
	if err := b.out.Print(p.Stdout, r, r.text); err != nil {
		return err
	}
	if r.Requests > 0 && r.Errors == r.Requests {
		return &cli.Exit{Status: cli.StatusUnreachable, Err: fmt.Errorf("no request succeeded: %s", r.kinds()[0])}
	}
	return nil
}

// probe verifies that t is reachable.
func (b *benchRun) probe(ctx context.Context, t target) error {
	if t.http {
		c := ctl.Client{Admin: t.addr, Timeout: b.Timeout, Access: b.access} // the HTTP API reports the status too
		return c.Get(ctx, api.PathStatus, &struct{}{})
	}
	c := ctl.Client{Node: t.addr, Timeout: b.Timeout, Access: b.access}
	return c.CallGRPC(ctx, func(ctx context.Context, n noriapb.NoriaClient) error {
		_, err := n.Status(ctx, &noriapb.StatusRequest{})
		return err
	})
}

// connect returns a client that dials t lazily.
func (b *benchRun) connect(t target) (bench.Target, error) {
	if !t.http {
		conn, err := ctl.Dial(t.addr, b.access)
		return bench.Target{Name: t.String(), Conn: conn}, err
	}
	web, scheme, err := b.access.HTTPClient(&http.Transport{
		MaxIdleConns: b.Concurrency, MaxIdleConnsPerHost: b.Concurrency, IdleConnTimeout: time.Minute, DisableCompression: true,
	})
	return bench.Target{Name: t.String(), HTTP: web, URL: scheme + "://" + t.addr + api.PathCheck}, err
}
