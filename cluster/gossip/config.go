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

// Never is a Config.RejoinInterval that turns rejoining off. A cluster that was split for a minute then stays split.
const Never time.Duration = -1

// settleMost is the longest time for which Updates holds back a change of the member set.
const settleMost = 500 * time.Millisecond

// Config configures a node's gossip. ID and PeerAddr have no default.
//
// With the default timings, a cluster of 3 to 10 nodes notices a death after 1.4 to 2.5 s. In 1% of cases it takes up to 3.1 s.
// The nodes report no death if a node stalls or is cut off for a second, or if a quarter of all packets is lost. Two other
// settings of ProbeInterval, ProbeTimeout and SuspicionMult were measured. With 300 ms, 120 ms and 4, a death is noticed equally
// quickly. But if one of three nodes is cut off for a second, that node declares another one dead in a quarter of the cases. With
// 500 ms, 200 ms and 3, a death is noticed after 2.1 to 4.1 s.
type Config struct {
	// ID is the node's name: 1 to 128 bytes, printable.
	ID ring.Member

	// Boot distinguishes the runs of a node; the newest run must have the largest value. Default: the clock in nanoseconds. If the
	// clock was set back between two runs, others believe the old run until they notice its death.
	Boot uint64

	// Bind is the IP:port to listen on, with UDP and TCP. Port 0 picks a free one; an empty IP means all interfaces. Default:
	// 127.0.0.1:7946. It is ignored if Transport is set.
	Bind string

	// Advertise is the IP:port at which others reach Bind, if that differs. Port 0 means the port of Bind. Default: the
	// address of Bind. If Bind listens on all addresses, the default is the IP of PeerAddr's host. If other machines
	// cannot use that IP, the default is the source address of this machine's route to Near. Without such a route, it is the
	// machine's private IP on the interface of the default route.
	Advertise string

	// Near lists addresses, host:port, of nodes that this one will join. It only helps to choose Advertise; nothing is
	// sent to them. Default: none.
	Near []string

	// PeerAddr is the host:port at which others reach this node with checks. If its IP is 0.0.0.0 or ::, it is replaced
	// by the IP of gossip. New accepts port 0, but Start does not.
	PeerAddr string

	// ClientAddr is the host:port at which the node answers clients. Others read it in Member.Clients. If its IP is 0.0.0.0 or
	// ::, it is replaced by the host of PeerAddr. If it does not fit into a message, it is not sent. Default: none.
	ClientAddr string

	// Gateway marks a node that never takes partitions. Others read it in Member.Gateway.
	Gateway bool

	// Candidate marks a node that is a gateway until Gossip.SetStanding makes it a holder. It is not for nodes with Gateway.
	Candidate bool

	// Domain names the nodes that fail together with this one, in at most MaxDomain bytes. Others read it in Member.Domain.
	Domain string

	// Zone is the availability zone, in at most MaxDomain bytes. Others read it in Member.Zone.
	Zone string

	// Label and RingParams must be the same on all nodes of a cluster. A node with other values is refused and gets the
	// reason. Label separates clusters that could meet by mistake; it is no protection against intruders.
	Label      string
	RingParams string

	// Protocol is the oldest protocol version that the node accepts. Newest is the newest version that it speaks; 0 means the same
	// as Protocol. Nodes without a common protocol refuse each other.
	Protocol, Newest uint32

	// VoterSets is announced as Member.VoterSets. A node that announces it rejects those that do not: see Gossip.OlderErr.
	VoterSets bool

	// History is announced as Member.History. A node that announces it rejects those that do not.
	History bool

	// Transport carries packets and streams. If it has a method DialContext, like net.Dialer, joining uses that.
	// Default: UDP and TCP. The Gossip owns it and shuts it down.
	Transport memberlist.NodeAwareTransport

	// Settle is how long the member set must stay the same before Updates sends it. The maximum is 500ms, which is also
	// the longest time for which a change is held back. A smaller value reports changes sooner, but more often while
	// many nodes come or go. Default: 75ms.
	Settle time.Duration

	// RefuseTakenID makes a join fail with ErrIDTaken if the node that joins has the ID of an older member that answers at once.
	// Default: it becomes a member in place of the older one, and View reports a Conflict.
	RefuseTakenID bool

	// ProbeInterval is how often a node probes another one to see whether it is alive. Default: 350ms.
	ProbeInterval time.Duration

	// ProbeTimeout is how long a node waits for the answer before it asks others to probe. It must be less than
	// ProbeInterval. Default: 140ms.
	ProbeTimeout time.Duration

	// GossipInterval is how often a node forwards news, if it has any, to five nodes. Default: 50ms.
	GossipInterval time.Duration

	// SuspicionMult, at least 2, sets how long a silent node is suspected before it is declared dead: SuspicionMult
	// times ProbeInterval times the logarithm of the cluster's size. A smaller value is quicker, but more often wrong.
	// Default: 3.
	SuspicionMult int

	// PushPull is how often two nodes exchange their full state. Default: 15s.
	PushPull time.Duration

	// StreamTimeout limits the time until a connection is answered, and the time of each step of a state exchange. Default: 3s.
	StreamTimeout time.Duration

	// RejoinInterval is how often the node tries to reach one missing address: a seed, or a member that disappeared
	// without leaving. If a cluster was split for more than a minute, nothing else brings it together again. Default: 10s.
	RejoinInterval time.Duration

	// Find returns gossip addresses of nodes, IP:port, if they are not fixed. Gossip.Find calls it, and the node calls
	// it every RejoinInterval to look for missing nodes. Each result replaces the previous one. Find may return both
	// addresses and an error: the node logs the error and uses the addresses. It should return within some seconds.
	// Default: none.
	Find func(ctx context.Context) ([]string, error)

	// SkipRefusing means that Find also returns addresses of other programs, which refuse connections. Join then ignores such
	// an address if one of its seeds is this node itself, and the search for missing nodes goes on to the next address at once.
	// Default: false, so a node may be about to start at each address.
	SkipRefusing bool

	// SkipOtherLabels means that Find may return addresses of other clusters. A node with another Label there is no ErrMismatch.
	SkipOtherLabels bool

	// Program names the program that runs the node: see Gossip.OtherProgram. Default: none, which fits every program.
	Program string

	// SecretKey, 16, 24 or 32 bytes, encrypts all gossip with AES-GCM and keeps out nodes without the key. Default:
	// none, so every host that reaches the port can take part.
	SecretKey []byte

	// Keyring replaces SecretKey if keys are to change while nodes run. Several Gossips may share it. Default: none.
	Keyring *Keyring

	// Logger receives events that an operator may want to know. Default: slog.Default().
	Logger *slog.Logger
}

// addressGrowth is the number of bytes by which the two addresses in meta may grow when their host :: is replaced by a real IPv6
// address.
const addressGrowth = 2 * 40

// validate returns c with defaults filled in, or an error that names the first invalid field.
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
	c.PushPull = cmp.Or(c.PushPull, 15*time.Second)
	c.StreamTimeout = cmp.Or(c.StreamTimeout, 3*time.Second)
	c.RejoinInterval = cmp.Or(c.RejoinInterval, 10*time.Second)
	c.SuspicionMult = cmp.Or(c.SuspicionMult, timing.SuspicionMult)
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
		{"settle", c.Settle, settleMost},
		{"probe interval", c.ProbeInterval, time.Hour},
		{"probe timeout", c.ProbeTimeout, c.ProbeInterval - 1},
		{"gossip interval", c.GossipInterval, time.Hour},
		{"push-pull interval", c.PushPull, time.Hour},
		{"stream timeout", c.StreamTimeout, time.Hour},
		{"rejoin interval", c.RejoinInterval, 24 * time.Hour},
	} {
		if d.value == Never && d.name == "rejoin interval" {
			continue
		}
		if d.value < time.Millisecond || d.value > d.to {
			return fmt.Errorf("%s %v: expected 1ms to %v", d.name, d.value, d.to)
		}
	}
	if c.SuspicionMult < 2 || c.SuspicionMult > 100 {
		return fmt.Errorf("suspicion multiplier %d: expected 2 to 100", c.SuspicionMult)
	}
	return nil
}

func (c Config) checkAddresses() error {
	if host, port, err := splitHostPort(c.PeerAddr); err != nil {
		return fmt.Errorf("peer address %q: %w", c.PeerAddr, err)
	} else if host == "" {
		return fmt.Errorf("peer address %q: expected the host:port at which others reach this node; add a host for port %d", c.PeerAddr, port)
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

// meta returns the metadata that the node sends about itself.
func (c Config) meta(draining bool, policy uint64) meta {
	return meta{
		draining: draining, policy: policy, gateway: c.Gateway || c.Candidate, protocol: c.Protocol, newest: c.Newest, voterSets: c.VoterSets, label: c.Label,
		history: c.History,
		ring:    c.RingParams, peer: c.PeerAddr, clients: c.clientAddr(), standing: Standing{Candidate: c.Candidate}, domain: c.Domain, zone: c.Zone,
	}
}

// clientAddr returns ClientAddr. If its IP is 0.0.0.0 or ::, clientAddr replaces it by the host of PeerAddr.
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

// memberlist returns the configuration of memberlist, without delegates.
//
// Compression is off: packets fit without it, and compressing them would cost more than everything else.
//
// RetransmitMult is 8. In a cluster of five nodes with memberlist's default of 4, one change in a hundred did not reach all nodes
// before the next PushPull. With 8, all of 7,000 changes reached all nodes in that time.
//
// News goes to five nodes every 50 ms, because a node that was silent for a second has less than half a second to tell all others
// that it is alive. In a cluster of ten nodes that sent news to three nodes every 100 ms, 1 of 80 such pauses got a living node
// declared dead. With the chosen values, none of 2,000 pauses did. Without news nothing is sent.
//
// AwarenessMaxMultiplier is 2. With memberlist's default of 8, a node that got few answers for a minute probes the others eight
// times less often. It would then be some seconds late in noticing a death right after that minute.
//
// GossipToTheDeadTime is 3 s instead of 30 s. For that long after a death, memberlist still counts the dead node among those that
// should confirm a suspicion. With 30 s, the third death in a row was noticed after 3.8 to 4.5 s, and the fourth after 7.6 to
// 8.1 s. With 3 s these deaths are noticed as quickly as the first.
//
// memberlist's own label is not used, because it makes memberlist drop packets of other clusters silently. Then an operator could
// not find out the reason.
func (c Config) memberlist() *memberlist.Config {
	m := memberlist.DefaultLANConfig()
	m.Name = nameOf(c.ID, c.Boot)
	m.ProbeInterval, m.ProbeTimeout = c.ProbeInterval, c.ProbeTimeout
	m.GossipInterval, m.PushPullInterval = c.GossipInterval, c.PushPull
	m.SuspicionMult, m.TCPTimeout = c.SuspicionMult, c.StreamTimeout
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
