package commands

import (
	"math"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster"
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

	logging   logging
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
	in := func(name string) section { return section{flags: flags, name: name, file: true} }
	node := in("node")
	name := node.add("name", "name", "`NAME` of the node, the same after a restart (default: the host's)", of(&s.name, "name", hostName(), text))
	name.DefValue = "" // the default depends on the host, and the usage describes it
	node.add("role", "role", "`ROLE` of the node: holder; gateway, which asks holders and holds no keys itself; or auto, which holds if the fleet needs it or the node has --state", of(&s.role, "role", "auto", role))
	node.add("failure-domain", "failure_domain", "`NAME` of the host or zone whose nodes fail together; holders and their replicas are spread over these (default: the node fails alone)", of(&s.domain, "name", "", text))
	node.add("max-keys", "max_keys", "maximum number of `KEYS` in memory; beyond that, a new key replaces the fullest bucket", of(&s.maxKeys, "number", "10000000", whole(1, math.MaxInt)))
	node.add("peer-wait", "peer_wait", "`TIME`, beyond the measured round trips, that a check waits for a silent node before the limit's on_lost rule may admit it", of(&s.peerWait, "duration", "50ms", duration(time.Millisecond, time.Minute)))
	node.add("holder-wait", "holder_wait", "longest `TIME` that a check waits for its holder or a successor, before it is refused as undecided", of(&s.holderWait, "duration", "5s", duration(time.Millisecond, time.Minute)))
	addDrain(node, &s.drain)

	group := in("cluster")
	group.add(flagJoin, "join", "gossip address `HOST:PORT` of a node to join, or where addresses are found: dns://NAME:PORT, srv://NAME, file://PATH; several with commas or repeated", &list{to: &s.join, parse: seed, kind: "addresses"})
	group.add("dns", "dns", "`HOST:PORT` of the name server to ask for dns:// and srv:// (default: the system's)", of(&s.dns, "address", "", remote))
	group.add("label", "label", "`LABEL` of the cluster; nodes with another label are refused", of(&s.label, "label", defaultLabel, text))
	group.add("holders", "holders", "`NUMBER` of holders that nodes with the role auto keep in the fleet; with 0 all of up to 7 nodes hold, and of more their square root, at least 7", of(&s.holders, "number", "0", whole(0, math.MaxUint16)))
	group.toggle("serve-alone", "serve_alone", "serve even if none of the nodes to join answers", &s.alone)
	group.add("fence", "fence", "`TIME` for which a node goes on deciding while more than half of the holders do not hear it; with more than 1.35s, a key may have two holders during a network partition", of(&s.fence, "duration", "1.25s", duration(100*time.Millisecond, time.Minute)))
	group.add("move-rate", "move_rate", "maximum `BYTES` per second that are sent to joining nodes; a leaving node has no maximum", of(&s.moveRate, "number", "4194304", whole(1<<20, math.MaxInt)))
	group.add("forget-after", "forget_after", "`TIME` for which a member that has disappeared still counts when nodes check whether they are the majority", of(&s.forget, "duration", "10m", duration(time.Second, 24*time.Hour)))

	addRemembered(group, &s.remembered)

	addPorts(in("listen"), &s.listen)
	advertise := in("advertise")
	advertise.add("advertise-peer", "peer", "`HOST:PORT` at which other nodes reach --peer, if it differs", of(&s.advertise.peer, "address", "", advertised))
	advertise.add("advertise-gossip", "gossip", "`HOST:PORT` at which other nodes reach --gossip, if it differs", of(&s.advertise.gossip, "address", "", advertised))

	addState(in("state"), &s.saves)
	addFront(in("gateway"), &s.front)
	addTLS(in("gateway"), &s.tls)
	addGuards(in, &s.guards)
	addRLS(in("rls"), &s.rls)
	addBounds(in("bounds"), &s.bounds)
	addLogging(in("log"), &s.logging, "info", "json")
	addAccessLog(in("log"), &s.accessLog)
}

// addConfig defines --config, the only flag that a configuration file cannot set.
func addConfig(cmd *cobra.Command, to *string) {
	s := section{flags: cmd.Flags(), name: "config"}
	s.add("config", "file", "YAML `FILE` with settings and a policy, or a folder of such files; \"noria config fields\" lists them", of(to, "file", "", text))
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
