package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// MaxFound bounds the addresses that Config.Find returns. A result of that length may be incomplete.
const MaxFound = 1000

// Never is the Config.RejoinInterval that disables rejoining. A one-minute network partition then never heals.
const Never time.Duration = -1

// maxSettle bounds how long Updates delays a membership change.
const maxSettle = 500 * time.Millisecond

// Config configures a node's gossip. ID and PeerAddr are required.
//
// With the default timings, 3 to 10 nodes detect a failure in 1.4 to 2.5 s (3.1 s in 1% of cases),
// and tolerate a one-second stall or network partition, or 25% packet loss. Measured alternatives
// for ProbeInterval, ProbeTimeout and SuspicionMult:
//   - 300 ms, 120 ms, 4: equally fast, but one of three nodes, isolated for a second, declares a
//     peer dead 25% of the time.
//   - 500 ms, 200 ms, 3: detection takes 2.1 to 4.1 s.
type Config struct {
	// ID is the node's name: 1 to 128 bytes, printable.
	ID ring.Member

	// Boot identifies an incarnation (process lifetime) of the node, and must increase with each
	// restart. Default: the clock in nanoseconds. After a clock rollback, peers prefer the old
	// incarnation until they detect its failure.
	Boot uint64

	// Bind is the IP:port to listen on, with UDP and TCP. Port 0 picks a free one; an empty IP
	// means all interfaces. Default: 127.0.0.1:7946. It is ignored if Transport is set.
	Bind string

	// SharedPort, if not 0, is a seed's port that the processes on this machine take turns at. If
	// Bind has another port, the node also accepts joins at this one once it is free.
	SharedPort uint16

	// Advertise is the IP:port at which peers reach Bind. Port 0 means Bind's port. Default: Bind
	// or, for a wildcard Bind, the first usable of PeerAddr's IP, the source IP of the route to
	// Near, and the default interface's private IP.
	Advertise string

	// Near optionally lists the host:port of nodes to be joined, only to choose Advertise. Nothing
	// is sent to them.
	Near []string

	// PeerAddr is the host:port for forwarded checks. A wildcard IP is replaced by the gossip IP.
	// New accepts port 0, but Start does not.
	PeerAddr string

	// ClientAddr is an optional host:port, announced as Member.Clients if it fits into a message. A
	// wildcard IP is replaced by PeerAddr's host.
	ClientAddr string

	// Gateway marks a node that never holds partitions.
	Gateway bool

	// Candidate marks a node that is a gateway until Gossip.SetElectionState promotes it to holder. It
	// excludes Gateway.
	Candidate bool

	// Domain is the failure domain, at most MaxDomain bytes.
	Domain string

	// Zone is the availability zone, at most MaxDomain bytes.
	Zone string

	// Label and RingParams must match across the cluster; other nodes are rejected with the reason.
	// Label prevents accidental merges, not intrusions.
	Label      string
	RingParams string

	// Protocol and Newest are the oldest and newest supported protocol versions. A zero Newest
	// means Protocol. Nodes without a common version reject each other.
	Protocol, Newest uint32

	// Transport carries packets and streams. Joins use its DialContext method, if any. The Gossip
	// shuts it down. Default: UDP and TCP.
	Transport memberlist.NodeAwareTransport

	// Settle is the debounce period of Updates, at most 500ms, which also bounds the total delay.
	// Smaller values report sooner, but more often during churn. Default: 75ms.
	Settle time.Duration

	// RefuseTakenID fails a join with ErrIDTaken if an older member with the same ID responds
	// promptly. By default, the new node replaces it and View reports a Conflict.
	RefuseTakenID bool

	// ProbeInterval is the time between liveness probes. Default: 350ms.
	ProbeInterval time.Duration

	// ProbeTimeout is the wait before probing indirectly. It must be less than ProbeInterval. Default: 140ms.
	ProbeTimeout time.Duration

	// GossipInterval is how often pending updates go to five nodes. Default: 50ms.
	GossipInterval time.Duration

	// suspicionMult, at least 2, sets the suspicion timeout: suspicionMult * ProbeInterval *
	// log(cluster size). Smaller values cause more false positives. Default: 3.
	suspicionMult int

	// pushPull is how often two nodes exchange their full state. Default: 15s.
	pushPull time.Duration

	// streamTimeout bounds connecting and each step of a state exchange. Default: 3s.
	streamTimeout time.Duration

	// RejoinInterval is how often the node retries one discovered address or missing member.
	// Nothing else heals a network partition longer than a minute. Default: 10s.
	RejoinInterval time.Duration

	// Find optionally discovers gossip addresses (IP:port), for Gossip.Find and every
	// RejoinInterval. Each result replaces the previous one. Errors are logged, and addresses
	// returned with them are still used. It should return within seconds.
	Find func(ctx context.Context) ([]string, error)

	// SkipRefusing means that Find also returns addresses of other programs, which refuse
	// connections. Rejoining skips those immediately, and Join ignores them if this node is among
	// its seeds. By default, they count as nodes about to start.
	SkipRefusing bool

	// SkipOtherLabels means that Find may return nodes with another Label, which then cause no ErrMismatch.
	SkipOtherLabels bool

	// RingFingerprint becomes Member.RingFingerprint. Unlike RingParams, it may differ between members.
	RingFingerprint uint32

	// Program names the host program; see Gossip.OtherProgram. The default, "", matches any.
	Program string

	// SecretKey (16, 24 or 32 bytes) encrypts and authenticates gossip with AES-GCM. Without it,
	// any host that reaches the port can join.
	SecretKey []byte

	// Keyring optionally replaces SecretKey to allow live key rotation. Gossips may share it.
	Keyring *Keyring

	// Logger defaults to slog.Default().
	Logger *slog.Logger
}

// addressGrowth is the bytes reserved for expanding "::" in meta's two addresses.
const addressGrowth = 2 * 40

// validate applies defaults and reports the first invalid field.
func (c Config) validate() (Config, error) {
	c = c.withDefaults()
	if err := checkID(c.ID); err != nil {
		return c, err
	}
	if err := c.checkAddresses(); err != nil {
		return c, err
	}
	if len(c.Zone) > MaxDomain {
		return c, fmt.Errorf("zone of %d bytes: expected at most %d", len(c.Zone), MaxDomain)
	}
	if len(c.Domain) > MaxDomain {
		return c, fmt.Errorf("domain of %d bytes: expected at most %d", len(c.Domain), MaxDomain)
	}
	if c.meta(false, 1).largestSize()+addressGrowth > memberlist.MetaMaxSize {
		c.ClientAddr = ""
	}
	if err := c.meta(false, 0).checkSize(); err != nil {
		return c, err
	}
	if n := len(c.SecretKey); n != 0 && n != 16 && n != 24 && n != 32 {
		return c, fmt.Errorf("secret key of %d bytes: expected 16, 24 or 32", n)
	}
	return c, c.checkTimings()
}

func (c Config) withDefaults() Config {
	c.Settle = cmp.Or(c.Settle, timing.Settle)
	c.ProbeInterval = cmp.Or(c.ProbeInterval, timing.ProbeInterval)
	c.ProbeTimeout = cmp.Or(c.ProbeTimeout, timing.ProbeTimeout)
	c.GossipInterval = cmp.Or(c.GossipInterval, 50*time.Millisecond)
	c.pushPull = cmp.Or(c.pushPull, 15*time.Second)
	c.streamTimeout = cmp.Or(c.streamTimeout, 3*time.Second)
	c.RejoinInterval = cmp.Or(c.RejoinInterval, 10*time.Second)
	c.suspicionMult = cmp.Or(c.suspicionMult, timing.SuspicionMult)
	c.Bind = cmp.Or(c.Bind, "127.0.0.1:7946")
	c.Program, _, _ = strings.Cut(c.Program[:min(len(c.Program), maxProgram)], "\n")
	if c.Boot == 0 {
		c.Boot = uint64(time.Now().UnixNano())
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	return c
}

func (c Config) checkTimings() error {
	for _, d := range []struct {
		name      string
		value, to time.Duration
	}{
		{"settle", c.Settle, maxSettle},
		{"probe interval", c.ProbeInterval, time.Hour},
		{"probe timeout", c.ProbeTimeout, c.ProbeInterval - 1},
		{"gossip interval", c.GossipInterval, time.Hour},
		{"push-pull interval", c.pushPull, time.Hour},
		{"stream timeout", c.streamTimeout, time.Hour},
		{"rejoin interval", c.RejoinInterval, 24 * time.Hour},
	} {
		if d.value == Never && d.name == "rejoin interval" {
			continue
		}
		if d.value < time.Millisecond || d.value > d.to {
			return fmt.Errorf("%s %v: expected 1ms to %v", d.name, d.value, d.to)
		}
	}
	if c.suspicionMult < 2 || c.suspicionMult > 100 {
		return fmt.Errorf("suspicion multiplier %d: expected 2 to 100", c.suspicionMult)
	}
	return nil
}

func (c Config) checkAddresses() error {
	if host, port, err := splitHostPort(c.PeerAddr); err != nil {
		return fmt.Errorf("peer address %q: %w", c.PeerAddr, err)
	} else if host == "" {
		return fmt.Errorf("peer address %q: expected the host:port at which others reach this node; add a host for port %d",
			c.PeerAddr, port)
	}
	if c.Advertise != "" {
		at, err := parseIPPort(c.Advertise)
		if err != nil {
			return fmt.Errorf("advertised address %q: %w", c.Advertise, err)
		}
		if at.Addr().IsUnspecified() {
			return fmt.Errorf("advertised address %q: expected the IP at which others reach this node", c.Advertise)
		}
	}
	if c.Transport != nil {
		return nil
	}
	if _, err := parseIPPort(c.Bind); err != nil {
		return fmt.Errorf("gossip address %q: %w", c.Bind, err)
	}
	return nil
}

func (c Config) meta(draining bool, policy uint64) meta {
	return meta{
		draining: draining, policy: policy, gateway: c.Gateway || c.Candidate, protocol: c.Protocol, newest: c.Newest,
		label: c.Label, ring: c.RingParams, peer: c.PeerAddr, clients: c.clientAddr(), standing: ElectionState{Candidate: c.Candidate},
		domain: c.Domain, zone: c.Zone,
	}
}

// clientAddr returns ClientAddr, with a wildcard IP replaced by PeerAddr's host.
func (c Config) clientAddr() string {
	host, port, err := net.SplitHostPort(c.ClientAddr)
	if err != nil {
		return ""
	}
	if ip, err := netip.ParseAddr(host); err != nil || !ip.IsUnspecified() {
		return c.ClientAddr
	}
	host, _, err = net.SplitHostPort(c.PeerAddr)
	if err != nil {
		return ""
	}
	return net.JoinHostPort(host, port)
}

// memberlist returns memberlist's configuration, without delegates. It departs from the defaults:
//   - Compression is off: packets fit without it, and it would dominate the cost.
//   - retransmitMult is 8. With 4, 1% of changes missed one of five nodes until the next push-pull;
//     with 8, none of 7,000 did.
//   - Updates go to five nodes every 50 ms, because a node that stalled for a second has under 500
//     ms to refute suspicion. Among ten nodes, none of 2,000 stalls caused a false positive,
//     against 1 of 80 with three nodes every 100 ms.
//   - AwarenessMaxMultiplier is 2. With 8, a minute of missed acks slows probing eightfold,
//     delaying detection by seconds.
//   - GossipToTheDeadTime is 3 s, because dead nodes are expected to confirm suspicions for that
//     long. With 30 s, detecting a third consecutive failure took 3.8 to 4.5 s, and a fourth 7.6 to
//     8.1 s.
//   - memberlist's label is unused, because it drops other clusters' packets without a diagnostic.
func (c Config) memberlist() *memberlist.Config {
	m := memberlist.DefaultLANConfig()
	m.Name = nameOf(c.ID, c.Boot)
	m.ProbeInterval, m.ProbeTimeout = c.ProbeInterval, c.ProbeTimeout
	m.GossipInterval, m.PushPullInterval = c.GossipInterval, c.pushPull
	m.SuspicionMult, m.TCPTimeout = c.suspicionMult, c.streamTimeout
	m.EnableCompression, m.RetransmitMult, m.AwarenessMaxMultiplier, m.GossipNodes = false, 8, WorstScore+1, 5
	m.GossipToTheDeadTime = 3 * time.Second
	m.SecretKey, m.GossipVerifyOutgoing, m.GossipVerifyIncoming = c.SecretKey, c.encrypts(), c.requiresEncryption()
	if c.Keyring != nil {
		m.Keyring = c.Keyring.ring
	}
	return m
}

// parseIPPort parses IP:port. An empty IP means all addresses.
func parseIPPort(s string) (netip.AddrPort, error) {
	host, port, err := splitHostPort(s)
	if err != nil {
		return netip.AddrPort{}, err
	}
	switch host {
	case "":
		host = "0.0.0.0"
	case "localhost":
		host = "127.0.0.1"
	}
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("%q is not an IP: expected IP:port", host)
	}
	return netip.AddrPortFrom(ip.Unmap(), port), nil
}

func splitHostPort(s string) (host string, port uint16, err error) {
	host, text, err := net.SplitHostPort(s)
	if err != nil {
		return "", 0, errors.New("expected host:port")
	}
	number, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return "", 0, fmt.Errorf("port %q: expected 0 to 65535", text)
	}
	return host, uint16(number), nil
}
