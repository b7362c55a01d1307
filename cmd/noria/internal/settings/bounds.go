package settings

import (
	"fmt"
	"math"
	"time"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/bucket/policy/strict"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// bounds limit the load that a node accepts.
type bounds struct {
	Conns, ClientConns int
	Streams            int
	Calls              int
	BodyMemory         int64
	BodyFiles          int64 // 0 lets placeBodies choose; a negative value allows no files
	LimitKeys          int   // 0 means the value of --max-keys
	ShedAfter          time.Duration
	ConnAge, ConnGrace time.Duration // 0 is no limit
}

// addBounds defines the flags of b.
func addBounds(in cli.Section, b *bounds) {
	in.Add("max-conns", "conns", "maximum number of open `CONNS` at --http, --api, --grpc and --redis each; further ones are closed at once; each takes a file descriptor and some 20 KB", cli.Of(&b.Conns, "number", "16384", cli.Whole(1, math.MaxInt32)))
	in.Add("max-conns-per-client", "client_conns", "maximum number of `CONNS` from one address (one /64 with IPv6) at each of these ports; raise it if all clients come through one load balancer", cli.Of(&b.ClientConns, "number", "4096", cli.Whole(1, math.MaxInt32)))
	in.Add("max-conn-age", "conn_age", "approximate `TIME` after which clients of --http, --api, --grpc and --admin are asked to reconnect, so that load balancers can spread them again; they are also asked when a node has joined; 0 never asks them", cli.Of(&b.ConnAge, "duration", "10m", zeroOr(cli.Duration(time.Second, 30*24*time.Hour))))
	in.Add("max-conn-age-grace", "conn_age_grace", "`TIME` after --max-conn-age until running calls on --grpc are cut off; with 0 they may finish, as answers of --http and --api always may", cli.Of(&b.ConnGrace, "duration", "0s", cli.Duration(0, 30*24*time.Hour)))
	in.Add("max-streams", "streams", "maximum number of `CALLS` that run on one HTTP/2 connection to --http or --grpc; further ones wait at the client", cli.Of(&b.Streams, "number", "250", cli.Whole(1, math.MaxInt32)))
	in.Add("max-calls", "calls", "maximum number of `CALLS` that run at once on --http, --api and --grpc together; further ones get 503 or RESOURCE_EXHAUSTED; a call takes 10 to 20 KB and its body of up to 1 MiB; a call through the gateway takes up to 100 KB, and all their bodies together up to twice --max-body-memory", cli.Of(&b.Calls, "number", "16384", cli.Whole(1, math.MaxInt32)))
	in.Add("max-body-memory", "body_memory", "`BYTES` of memory for all request bodies that the gateway reads before it forwards them: those to language models and MCP servers; further bodies are in temporary files", cli.Of(&b.BodyMemory, "number", "134217728", strict.Whole[int64](1<<20, math.MaxInt64)))
	in.Add("max-body-files", "body_files", "maximum `BYTES` of these bodies in temporary files, in $TMPDIR, or else /var/tmp or /tmp; beyond that, calls with large bodies get 503; 0 writes no files; if it is not set, a quarter of the space that is free there at the start, up to 10 GiB, and nothing in memory (tmpfs), or in /tmp unless $TMPDIR names it", cli.Of(&b.BodyFiles, "number", "", zeroForNone))
	in.Add("max-keys-per-limit", "limit_keys", "maximum number of `KEYS` of one limit, without it that of --max-keys; beyond that, new keys of the limit share one bucket, so that clients gain nothing by inventing keys", cli.Of(&b.LimitKeys, "number", "", cli.Whole(1, math.MaxInt)))
	in.Add("shed-after", "shed_after", "`TIME` that requests may wait for a processor; if they wait longer, the node refuses reads, and delays checks by up to this time before it refuses them too; settlements are never refused; a lower value keeps answers fast and refuses more; 0 refuses nothing", cli.Of(&b.ShedAfter, "duration", "500ms", cli.Duration(0, time.Minute)))
}

// zeroOr returns a parser that accepts 0, and passes every other text to parse.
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

// zeroForNone parses a number of bytes. It returns -1 for the text "0", because a stored 0 means that the flag is not set.
func zeroForNone(s string) (int64, error) {
	n, err := strict.Whole[int64](0, math.MaxInt64)(s)
	if err == nil && n == 0 {
		return -1, nil
	}
	return n, err
}

// UsualBounds returns the defaults.
func UsualBounds() (b bounds) {
	addBounds(cli.Section{Flags: pflag.NewFlagSet("bounds", pflag.ContinueOnError), Name: "bounds"}, &b)
	return b
}

// Drain has the settings for a graceful stop.
type Drain struct {
	Timeout time.Duration
	Delay   time.Duration
	Old     time.Duration // the timeout, if it was set by the flag's old name; otherwise the constant unsaid
}

// Unsaid is the value of Drain.Old if its flag is not set. The other constant is the default of Drain.Timeout.
const (
	Unsaid       time.Duration = -1
	usualTimeout               = 25 * time.Second
)

// addDrain defines the flags of d.
func addDrain(in cli.Section, d *Drain) {
	in.Add("drain-timeout", "drain_timeout", "maximum `TIME` of a graceful stop", cli.Of(&d.Timeout, "duration", "25s", cli.Duration(0, time.Hour)))
	in.Add("drain-delay", "drain_delay", "`TIME` at the start of a graceful stop in which the node still takes requests although it is not ready, until load balancers have noticed; a part of --drain-timeout", cli.Of(&d.Delay, "duration", "0s", cli.Duration(0, time.Hour)))
	d.Old = Unsaid
	old := in.Add("stop-wait", "stop_wait", "the same as --drain-timeout, by its old name", cli.Of(&d.Old, "duration", "", cli.Duration(0, time.Hour)))
	old.Deprecated, old.Hidden = "say --drain-timeout", true
}

// Within returns how long a graceful stop may take.
func (d *Drain) Within() time.Duration {
	if d.Old != Unsaid && d.Timeout == usualTimeout {
		return d.Old
	}
	return d.Timeout
}

func (d *Drain) check() error {
	if d.Delay > 0 && d.Delay >= d.Within() {
		return cli.Usagef("--drain-delay is %v, want less than --drain-timeout, %v, of which it is a part", d.Delay, d.Within())
	}
	return nil
}
