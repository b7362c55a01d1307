package commands

import (
	"fmt"
	"math"
	"net"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/bucket/policy/strict"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/transport/metrics"
	"github.com/noriahq/noria/transport/proxyheader"
	"github.com/noriahq/noria/transport/shed"
)

// bounds limit the load that a node accepts.
type bounds struct {
	conns, clientConns int
	streams            int
	calls              int
	bodyMemory         int64
	bodyFiles          int64 // 0 lets placeBodies choose; a negative value allows no files
	limitKeys          int   // 0 means the value of --max-keys
	shedAfter          time.Duration
	connAge, connGrace time.Duration // 0 is no limit
}

// addBounds defines the flags of b.
func addBounds(in cli.Section, b *bounds) {
	in.Add("max-conns", "conns", "maximum number of open `CONNS` at --http, --api, --grpc and --redis each; further ones are closed at once; each takes a file descriptor and some 20 KB", cli.Of(&b.conns, "number", "16384", cli.Whole(1, math.MaxInt32)))
	in.Add("max-conns-per-client", "client_conns", "maximum number of `CONNS` from one address (one /64 with IPv6) at each of these ports; raise it if all clients come through one load balancer", cli.Of(&b.clientConns, "number", "4096", cli.Whole(1, math.MaxInt32)))
	in.Add("max-conn-age", "conn_age", "approximate `TIME` after which clients of --http, --api, --grpc and --admin are asked to reconnect, so that load balancers can spread them again; they are also asked when a node has joined; 0 never asks them", cli.Of(&b.connAge, "duration", "10m", zeroOr(cli.Duration(time.Second, 30*24*time.Hour))))
	in.Add("max-conn-age-grace", "conn_age_grace", "`TIME` after --max-conn-age until running calls on --grpc are cut off; with 0 they may finish, as answers of --http and --api always may", cli.Of(&b.connGrace, "duration", "0s", cli.Duration(0, 30*24*time.Hour)))
	in.Add("max-streams", "streams", "maximum number of `CALLS` that run on one HTTP/2 connection to --http or --grpc; further ones wait at the client", cli.Of(&b.streams, "number", "250", cli.Whole(1, math.MaxInt32)))
	in.Add("max-calls", "calls", "maximum number of `CALLS` that run at once on --http, --api and --grpc together; further ones get 503 or RESOURCE_EXHAUSTED; a call takes 10 to 20 KB and its body of up to 1 MiB; a call through the gateway takes up to 100 KB, and all their bodies together up to twice --max-body-memory", cli.Of(&b.calls, "number", "16384", cli.Whole(1, math.MaxInt32)))
	in.Add("max-body-memory", "body_memory", "`BYTES` of memory for all request bodies that the gateway reads before it forwards them: those to language models and MCP servers; further bodies are in temporary files", cli.Of(&b.bodyMemory, "number", "134217728", strict.Whole[int64](1<<20, math.MaxInt64)))
	in.Add("max-body-files", "body_files", "maximum `BYTES` of these bodies in temporary files, in $TMPDIR, or else /var/tmp or /tmp; beyond that, calls with large bodies get 503; 0 writes no files; if it is not set, a quarter of the space that is free there at the start, up to 10 GiB, and nothing in memory (tmpfs), or in /tmp unless $TMPDIR names it", cli.Of(&b.bodyFiles, "number", "", zeroForNone))
	in.Add("max-keys-per-limit", "limit_keys", "maximum number of `KEYS` of one limit, without it that of --max-keys; beyond that, new keys of the limit share one bucket, so that clients gain nothing by inventing keys", cli.Of(&b.limitKeys, "number", "", cli.Whole(1, math.MaxInt)))
	in.Add("shed-after", "shed_after", "`TIME` that requests may wait for a processor; if they wait longer, the node refuses reads, and delays checks by up to this time before it refuses them too; settlements are never refused; a lower value keeps answers fast and refuses more; 0 refuses nothing", cli.Of(&b.shedAfter, "duration", "500ms", cli.Duration(0, time.Minute)))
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

// usualBounds returns the defaults.
func usualBounds() (b bounds) {
	addBounds(cli.Section{Flags: pflag.NewFlagSet("bounds", pflag.ContinueOnError), Name: "bounds"}, &b)
	return b
}

// newGate returns the gate that refuses requests to an overloaded node.
func (s *server) newGate() *shed.Gate {
	b := &s.settings.bounds
	delay := b.shedAfter
	if delay == 0 {
		delay = shed.Never
	}
	return shed.NewGate(shed.Config{Delay: delay, MaxCalls: b.calls, Waiting: s.node.Waiting, Writing: s.intake.writing, Log: s.log.With("node", s.settings.name)})
}

// intakeOf returns l, the listener of the flag --name, with limits on its connections. On --http, it also reads
// clients' addresses from the headers of load balancers, and returns an error if their configuration is invalid.
func (s *server) intakeOf(name string, l net.Listener) (net.Listener, error) {
	b, c := &s.settings.bounds, shed.Conns{Name: name, Log: s.log.With("node", s.settings.name)}
	c.Max, c.PerClient = b.conns, b.clientConns
	if name != "http" { // the gateway disconnects its slow clients itself
		c.Stall = clientStall
	}
	if name == "admin" {
		c.Max, c.PerClient = adminConns, adminConns
	}
	guarded := shed.NewListener(l, c)
	s.intake.listeners = append(s.intake.listeners, namedListener{name, guarded})
	if name == "http" { // the limits apply first, so they count a load balancer as one client
		return proxyheader.Listen(guarded, proxyheader.Config{From: s.settings.front.balancers, Flag: "--" + flagBalancers, Wait: s.settings.front.idle, Log: c.Log})
	}
	return guarded, nil
}

// clientStall is how long a client of --api, --grpc or --admin may accept no data while the node has some to write.
const clientStall = time.Minute

// adminConns is the maximum number of connections to --admin.
const adminConns = 256

// An intake decides which connections and requests a node accepts.
type intake struct {
	gate      *shed.Gate
	listeners []namedListener // one for each port for clients or admins
}

// stats returns the counts of the gate and of each port.
func (i *intake) stats() (shed.Stats, []metrics.Port) {
	ports := make([]metrics.Port, len(i.listeners))
	for k, l := range i.listeners {
		ports[k] = metrics.Port{Name: l.name, ConnStats: l.Stats()}
	}
	return i.gate.Stats(), ports
}

// writing reports whether a write to client is blocked.
func (i *intake) writing(client net.Addr) bool {
	return slices.ContainsFunc(i.listeners, func(l namedListener) bool { return l.Writing(client) })
}

// A namedListener is the listener of a port, with the name of the port's flag.
type namedListener struct {
	name string
	*shed.Listener
}
