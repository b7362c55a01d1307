// Package settings reads and validates a node's flags, configuration files and environment
// variables, including those of Envoy's ratelimit service. It opens no port.
package settings

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/policy"
)

// Settings configure a node. Flags override environment variables, which override the file.
type Settings struct {
	Name       string
	Version    string // of the binary
	Role       cluster.Role
	Holders    int
	Domain     string
	Zone       string
	MaxKeys    int // 0 follows the memory limit
	PeerWait   time.Duration
	HolderWait time.Duration
	Drain      Drain
	State      persistence

	MembersDir membersDir

	Join     []string
	dns      string // "" for the system's resolver
	Label    string
	Alone    bool
	Fence    time.Duration
	MoveRate int
	Forget   time.Duration

	Listen    Ports
	Advertise struct{ Peer, Gossip string }

	Logging     cli.Logging
	AccessLog   string // "" for none
	Gateway     Gateway
	TLS         TLSFiles
	Guards      guards
	Bounds      bounds
	RLS         RLS
	EnvoyCompat *EnvoyCompat // only for noria ratelimit

	// Policy comes from the file and environment only. It may be nil.
	Policy *policy.Policy

	// Telemetry holds the OTEL_* variables.
	Telemetry Telemetry
}

// Add defines the flags of s. The sections are those of the configuration file.
func Add(flags *pflag.FlagSet, s *Settings) {
	in := func(name string) cli.Section { return cli.Section{Flags: flags, Name: name, InFile: true} }
	node := in("node")
	name := node.Add("name", "name", "node `NAME`; must be stable across restarts (default: hostname)",
		cli.Of(&s.Name, "name", hostName(), cli.Text))
	name.DefValue = "" // the default depends on the host, and the usage describes it
	node.Add("role", "role",
		"node `ROLE`: holder (owns keys), gateway (owns none and forwards checks to holders) or auto (a holder if the cluster needs one or --state is a directory)",
		cli.Of(&s.Role, "role", "auto", cli.Role))
	node.Add("failure-domain", "failure_domain",
		"`NAME` of this node's host; holders and replicas are spread across failure domains (default: one domain per node)",
		cli.Of(&s.Domain, "name", "", cli.Text))
	node.Add("zone", "zone",
		"`NAME` of this node's availability zone; holders and replicas are spread across zones first (default: unknown)",
		cli.Of(&s.Zone, "name", "", func(name string) (string, error) { return name, nil }))
	node.Add("max-keys", "max_keys",
		"maximum `KEYS` in memory; at the maximum, a new key evicts the fullest bucket, or is rejected if that bucket is a sync quota "+
			"(default: 10000000, or what fits the memory limit)",
		cli.Of(&s.MaxKeys, "number", "", cli.IntRange(1, math.MaxInt)))
	node.Add("peer-wait", "peer_wait",
		"`TIME` a check waits for an unresponsive peer, beyond measured round trips, before the limit's on_lost rule may admit it",
		cli.Of(&s.PeerWait, "duration", "50ms", cli.Duration(time.Millisecond, time.Minute)))
	node.Add("holder-wait", "holder_wait", "maximum `TIME` a check waits for its holder or a failover before it is rejected as undecided",
		cli.Of(&s.HolderWait, "duration", "5s", cli.Duration(time.Millisecond, time.Minute)))
	addDrain(node, &s.Drain)

	group := in("cluster")
	group.Add(flagJoin,
		"join", "gossip `HOST:PORT` of a seed node, or a discovery source: dns://NAME:PORT, srv://NAME or file://PATH; comma-separated or repeated",
		&cli.List{To: &s.Join, Parse: Seed, Kind: "addresses"})
	group.Add("dns", "dns", "DNS server `HOST:PORT` for dns:// and srv:// (default: system resolver)",
		cli.Of(&s.dns, "address", "", cli.DialAddr))
	group.Add("label", "label", "cluster `LABEL`; nodes with a different label cannot join",
		cli.Of(&s.Label, "label", "noria", cli.Text))
	group.Add("holders", "holders",
		"target `NUMBER` of holders, maintained by nodes with --role auto; 0 means automatic: max(7, sqrt(nodes)), or every node in smaller clusters",
		cli.Of(&s.Holders, "number", "0", cli.IntRange(0, math.MaxUint16)))
	group.Toggle("serve-alone", "serve_alone", "serve requests even if no seed node responds", &s.Alone)
	group.Add("fence", "fence",
		"`TIME` a node keeps deciding after losing contact with a majority of holders; use the same value on all nodes, from 500ms to 1.35s; "+
			"default: 1.25s, and up to 10s while heartbeats are slow",
		cli.Of(&s.Fence, "duration", "", cli.Duration(100*time.Millisecond, time.Minute)))
	group.Add("move-rate", "move_rate", "maximum `BYTES` per second sent to joining nodes; a leaving node is not throttled",
		cli.Of(&s.MoveRate, "number", "4194304", cli.IntRange(1<<20, math.MaxInt)))
	group.Add("forget-after", "forget_after",
		"`TIME` a missing member still counts in the quorum size; default: 10m, but unlimited with a --state directory and three or more nodes",
		cli.Of(&s.Forget, "duration", "", cli.Duration(time.Second, 24*time.Hour)))

	addMembersDir(group, &s.MembersDir)

	addPorts(in("listen"), &s.Listen)
	advertise := in("advertise")
	advertise.Add("advertise-peer", "peer", "`HOST:PORT` advertised to other nodes, if different from --peer",
		cli.Of(&s.Advertise.Peer, "address", "", cli.AdvertiseAddr))
	advertise.Add("advertise-gossip", "gossip", "`HOST:PORT` advertised to other nodes, if different from --gossip",
		cli.Of(&s.Advertise.Gossip, "address", "", cli.AdvertiseAddr))

	addState(in("state"), &s.State)
	AddGateway(in("gateway"), &s.Gateway)
	addTLS(in("gateway"), &s.TLS)
	addGuards(in, &s.Guards)
	addRLS(in("rls"), &s.RLS)
	addBounds(in("bounds"), &s.Bounds)
	cli.AddLogging(in("log"), &s.Logging, "info", "json")
	addAccessLog(in("log"), &s.AccessLog)
}

// AddConfig defines --config, the only flag that a configuration file cannot set.
func AddConfig(cmd *cobra.Command, to *string) {
	s := cli.Section{Flags: cmd.Flags(), Name: "config"}
	s.Add("config", "file", "YAML `FILE` or directory containing settings and a policy; see \"noria config fields\"",
		cli.Of(to, "file", "", cli.Text))
	_ = cmd.MarkFlagFilename("config", "yaml", "yml") // fails only if the flag does not exist
}

func hostName() string {
	name, err := os.Hostname()
	if err != nil || name == "" {
		return "noria"
	}
	return name
}

// Check fills in derived settings and rejects conflicting ones.
func (s *Settings) Check() error {
	if err := errors.Join(s.TLS.check(), s.Drain.check()); err != nil {
		return err
	}
	if s.Advertise.Peer == "" && s.Advertise.Gossip != "" {
		host, _, err := net.SplitHostPort(s.Advertise.Gossip)
		if err != nil {
			return fmt.Errorf("--advertise-gossip is %q: %w", s.Advertise.Gossip, err)
		}
		s.Advertise.Peer = net.JoinHostPort(host, "0") // the port of --peer
	}
	if IsUnspecified(s.Listen[PortPeer]) && s.Advertise.Peer == "" {
		return cli.Usagef("--peer is %s, which other nodes cannot connect to: set a reachable address with --advertise-peer HOST",
			s.Listen[PortPeer])
	}
	if err := s.Guards.check(); err != nil || s.Guards.insecure {
		return err
	}
	if s.EnvoyCompat != nil {
		return s.Guards.checkExposedNodePorts(s.Listen.Exposed())
	}
	return s.Guards.checkExposed(s.Listen.Exposed())
}

func addAccessLog(s cli.Section, to *string) {
	s.Path("access-log", "access",
		"access log `FILE`, or /dev/stdout; one JSON line per gateway request, with its caller, target, result and any limit that rejected it (default: none)", to)
}

// Telemetry has the inputs of OpenTelemetry: environment variables, and the writer for the "console" exporter.
type Telemetry struct {
	Env    map[string]string // nil for none
	Stderr io.Writer         // nil with none
}
