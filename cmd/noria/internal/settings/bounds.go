package settings

import (
	"fmt"
	"math"
	"time"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/policy/strict"
)

// bounds limit the load that a node accepts.
type bounds struct {
	Conns, ClientConns int
	Streams            int
	Calls              int
	BodyMemory         int64
	BodyFiles          int64 // 0 for the default; negative disables spilling to disk
	LimitKeys          int   // 0 means the value of --max-keys
	ShedAfter          time.Duration
	ConnAge, ConnGrace time.Duration // 0 is no limit
}

func addBounds(in cli.Section, b *bounds) {
	in.Add("max-conns", "conns",
		"maximum open connections (`CONNS`) on each of --http, --api, --grpc and --redis; excess connections are closed immediately; each uses a file descriptor and about 20 KB",
		cli.Of(&b.Conns, "number", "16384", cli.IntRange(1, math.MaxInt32)))
	in.Add("max-conns-per-client", "client_conns",
		"maximum connections (`CONNS`) per client address (per /64 for IPv6) on each of those ports; raise it if all clients share one load balancer",
		cli.Of(&b.ClientConns, "number", "4096", cli.IntRange(1, math.MaxInt32)))
	in.Add("max-conn-age", "conn_age",
		"approximate `TIME` before --http, --api, --grpc and --admin clients are told to reconnect, so load balancers can rebalance; also triggered when a node joins; 0 disables both",
		cli.Of(&b.ConnAge, "duration", "10m", zeroOr(cli.Duration(time.Second, 30*24*time.Hour))))
	in.Add("max-conn-age-grace", "conn_age_grace",
		"`TIME` after --max-conn-age before in-flight --grpc calls are canceled; 0 lets them finish, as --http and --api requests always do",
		cli.Of(&b.ConnGrace, "duration", "0s", cli.Duration(0, 30*24*time.Hour)))
	in.Add("max-streams", "streams",
		"maximum concurrent `CALLS` per HTTP/2 connection to --http or --grpc; excess calls queue at the client",
		cli.Of(&b.Streams, "number", "250", cli.IntRange(1, math.MaxInt32)))
	in.Add("max-calls", "calls",
		"maximum concurrent `CALLS` across --http, --api and --grpc; excess calls get 503 or RESOURCE_EXHAUSTED; each call uses 10 to 20 KB plus its body (up to 1 MiB); gateway calls use up to 100 KB each, plus their share of --max-body-memory",
		cli.Of(&b.Calls, "number", "16384", cli.IntRange(1, math.MaxInt32)))
	in.Add("max-body-memory", "body_memory",
		"total `BYTES` of memory for the LLM and MCP request bodies that the gateway buffers; excess bodies spill to temporary files; waiting HTTP/2 uploads can hold four times as much",
		cli.Of(&b.BodyMemory, "number", "134217728", strict.Whole[int64](1<<20, math.MaxInt64)))
	in.Add("max-body-files", "body_files",
		"maximum `BYTES` of request bodies spilled to $TMPDIR (otherwise /var/tmp or /tmp); at the maximum, requests with large bodies get 503; 0 disables spilling; the default is a quarter of the free space at startup, up to 10 GiB, but 0 on tmpfs, and 0 in /tmp unless $TMPDIR points there",
		cli.Of(&b.BodyFiles, "number", "", zeroForNone))
	in.Add("max-keys-per-limit", "limit_keys",
		"maximum `KEYS` per limit; additional keys share one bucket, so clients gain nothing by inventing keys (default: same as --max-keys)",
		cli.Of(&b.LimitKeys, "number", "", cli.IntRange(1, math.MaxInt)))
	in.Add("shed-after", "shed_after",
		"`TIME` requests may wait for CPU before load shedding starts; the node then rejects reads, and delays checks by up to this time before rejecting them too; settlements are never shed; lower values reduce latency but reject more; 0 disables load shedding",
		cli.Of(&b.ShedAfter, "duration", "500ms", cli.Duration(0, time.Minute)))
}

func zeroOr(parse func(string) (time.Duration, error)) func(string) (time.Duration, error) {
	return func(s string) (time.Duration, error) {
		if d, err := time.ParseDuration(s); err == nil && d == 0 {
			return 0, nil
		}
		d, err := parse(s)
		if err != nil {
			return 0, fmt.Errorf("%w, or 0", err)
		}
		return d, nil
	}
}

// zeroForNone parses a byte count. "0" becomes -1, because 0 means unset.
func zeroForNone(s string) (int64, error) {
	n, err := strict.Whole[int64](0, math.MaxInt64)(s)
	if err == nil && n == 0 {
		return -1, nil
	}
	return n, err
}

// DefaultBounds returns the flags' defaults.
func DefaultBounds() (b bounds) {
	addBounds(cli.Section{Flags: pflag.NewFlagSet("bounds", pflag.ContinueOnError), Name: "bounds"}, &b)
	return b
}

// Drain has the settings for a graceful stop.
type Drain struct {
	Timeout time.Duration
	Delay   time.Duration
	Streams time.Duration
}

// Unset marks a Drain timeout whose flag is not set.
const (
	Unset                time.Duration = -1
	defaultDrainTimeout                = 25 * time.Second
	defaultStreamTimeout               = 10 * time.Minute
)

func addDrain(in cli.Section, d *Drain) {
	in.Add("drain-timeout", "drain_timeout", "maximum `TIME` for a graceful shutdown, not counting --stream-drain-timeout",
		cli.Of(&d.Timeout, "duration", "25s", cli.Duration(0, time.Hour)))
	in.Add("drain-delay", "drain_delay",
		"`TIME` to keep accepting requests at shutdown while reporting not ready, so load balancers can react; counts toward --drain-timeout",
		cli.Of(&d.Delay, "duration", "0s", cli.Duration(0, time.Hour)))
	in.Add("stream-drain-timeout", "stream_drain_timeout",
		"`TIME` a stopping gateway waits for LLM responses after its handoff; 0 leaves them to --drain-timeout, as does setting only that flag",
		cli.Of(&d.Streams, "duration", "10m", cli.Duration(0, 24*time.Hour)))
	d.Timeout, d.Streams = Unset, Unset
}

// EffectiveTimeout bounds a graceful stop, excluding StreamTimeout.
func (d *Drain) EffectiveTimeout() time.Duration {
	if d.Timeout == Unset {
		return defaultDrainTimeout
	}
	return d.Timeout
}

// StreamTimeout returns the extra time for LLM responses. Setting only the drain timeout bounds the
// whole stop.
func (d *Drain) StreamTimeout() time.Duration {
	if d.Streams == Unset && d.Timeout == Unset {
		return defaultStreamTimeout
	}
	return max(d.Streams, 0)
}

func (d *Drain) check() error {
	if d.Delay > 0 && d.Delay >= d.EffectiveTimeout() {
		return cli.Usagef("--drain-delay is %v, but must be less than --drain-timeout (%v), which includes it",
			d.Delay, d.EffectiveTimeout())
	}
	return nil
}
