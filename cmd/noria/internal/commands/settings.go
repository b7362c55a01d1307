package commands

import (
	"math"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// settings are all settings of a node. Each one is a flag, an environment variable and a field of the configuration file. A flag
// overrides a variable, and a variable overrides a field.
type settings struct {
	name       string
	version    string // of the binary
	role       cluster.Role
	holders    int
	domain     string
	maxKeys    int
	peerWait   time.Duration
	holderWait time.Duration
	drain      drain
	saves      saves

	remembered remembered

	join     []string
	dns      string // "" for the system's resolver
	label    string
	alone    bool
	fence    time.Duration
	moveRate int
	forget   time.Duration

	listen    ports
	advertise struct{ peer, gossip string }

	logging   cli.Logging
	accessLog string // "" for none
	front     front
	tls       tlsFiles
	guards    guards
	bounds    bounds
	rls       rulesFolder
	standIn   *standIn // only set for the command ratelimit

	// policy is the policy in the configuration file, or nil. It has no flags, but environment variables override it.
	policy *policy.Policy

	// telemetry has the OTEL_* variables, which are defined by OpenTelemetry.
	telemetry telemetry
}

// addSettings defines the flags of s. The sections are those of the configuration file.
func addSettings(flags *pflag.FlagSet, s *settings) {
	in := func(name string) cli.Section { return cli.Section{Flags: flags, Name: name, InFile: true} }
	node := in("node")
	name := node.Add("name", "name", "`NAME` of the node, the same after a restart (default: the host's)", cli.Of(&s.name, "name", hostName(), cli.Text))
	name.DefValue = "" // the default depends on the host, and the usage describes it
	node.Add("role", "role", "`ROLE` of the node: holder; gateway, which asks holders and holds no keys itself; or auto, which holds if the fleet needs it or the node has --state", cli.Of(&s.role, "role", "auto", cli.Role))
	node.Add("failure-domain", "failure_domain", "`NAME` of the host or zone whose nodes fail together; holders and their replicas are spread over these (default: the node fails alone)", cli.Of(&s.domain, "name", "", cli.Text))
	node.Add("max-keys", "max_keys", "maximum number of `KEYS` in memory; beyond that, a new key replaces the fullest bucket", cli.Of(&s.maxKeys, "number", "10000000", cli.Whole(1, math.MaxInt)))
	node.Add("peer-wait", "peer_wait", "`TIME`, beyond the measured round trips, that a check waits for a silent node before the limit's on_lost rule may admit it", cli.Of(&s.peerWait, "duration", "50ms", cli.Duration(time.Millisecond, time.Minute)))
	node.Add("holder-wait", "holder_wait", "longest `TIME` that a check waits for its holder or a successor, before it is refused as undecided", cli.Of(&s.holderWait, "duration", "5s", cli.Duration(time.Millisecond, time.Minute)))
	addDrain(node, &s.drain)

	group := in("cluster")
	group.Add(flagJoin, "join", "gossip address `HOST:PORT` of a node to join, or where addresses are found: dns://NAME:PORT, srv://NAME, file://PATH; several with commas or repeated", &cli.List{To: &s.join, Parse: seed, Kind: "addresses"})
	group.Add("dns", "dns", "`HOST:PORT` of the name server to ask for dns:// and srv:// (default: the system's)", cli.Of(&s.dns, "address", "", cli.Remote))
	group.Add("label", "label", "`LABEL` of the cluster; nodes with another label are refused", cli.Of(&s.label, "label", defaultLabel, cli.Text))
	group.Add("holders", "holders", "`NUMBER` of holders that nodes with the role auto keep in the fleet; with 0 all of up to 7 nodes hold, and of more their square root, at least 7", cli.Of(&s.holders, "number", "0", cli.Whole(0, math.MaxUint16)))
	group.Toggle("serve-alone", "serve_alone", "serve even if none of the nodes to join answers", &s.alone)
	group.Add("fence", "fence", "`TIME` for which a node goes on deciding while more than half of the holders do not hear it; with more than 1.35s, a key may have two holders during a network partition", cli.Of(&s.fence, "duration", "1.25s", cli.Duration(100*time.Millisecond, time.Minute)))
	group.Add("move-rate", "move_rate", "maximum `BYTES` per second that are sent to joining nodes; a leaving node has no maximum", cli.Of(&s.moveRate, "number", "4194304", cli.Whole(1<<20, math.MaxInt)))
	group.Add("forget-after", "forget_after", "`TIME` for which a member that has disappeared still counts when nodes check whether they are the majority", cli.Of(&s.forget, "duration", "10m", cli.Duration(time.Second, 24*time.Hour)))

	addRemembered(group, &s.remembered)

	addPorts(in("listen"), &s.listen)
	advertise := in("advertise")
	advertise.Add("advertise-peer", "peer", "`HOST:PORT` at which other nodes reach --peer, if it differs", cli.Of(&s.advertise.peer, "address", "", cli.Advertised))
	advertise.Add("advertise-gossip", "gossip", "`HOST:PORT` at which other nodes reach --gossip, if it differs", cli.Of(&s.advertise.gossip, "address", "", cli.Advertised))

	addState(in("state"), &s.saves)
	addFront(in("gateway"), &s.front)
	addTLS(in("gateway"), &s.tls)
	addGuards(in, &s.guards)
	addRLS(in("rls"), &s.rls)
	addBounds(in("bounds"), &s.bounds)
	cli.AddLogging(in("log"), &s.logging, "info", "json")
	addAccessLog(in("log"), &s.accessLog)
}

// addConfig defines --config, the only flag that a configuration file cannot set.
func addConfig(cmd *cobra.Command, to *string) {
	s := cli.Section{Flags: cmd.Flags(), Name: "config"}
	s.Add("config", "file", "YAML `FILE` with settings and a policy, or a folder of such files; \"noria config fields\" lists them", cli.Of(to, "file", "", cli.Text))
	_ = cmd.MarkFlagFilename("config", "yaml", "yml") // fails only if the flag does not exist
}

// hostName returns the host's name, or a replacement if it has none.
func hostName() string {
	name, err := os.Hostname()
	if err != nil || name == "" {
		return "noria"
	}
	return name
}
