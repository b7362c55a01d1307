package cluster

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/advice"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// Status is a snapshot of a node and its view of the cluster.
type Status struct {
	Node          ring.Member    `json:"node"`
	Role          Role           `json:"role"`
	Ready         bool           `json:"ready"`                    // serving, and joined or configured to run alone
	Problems      []string       `json:"problems,omitempty"`       // address and certificate errors that prevent readiness
	Label         string         `json:"label"`                    // cluster name
	Policy        string         `json:"policy"`                   // hexadecimal policy hash, if any
	Policies      int            `json:"policies"`                 // distinct policies among members, counting none as one
	Epoch         string         `json:"epoch"`                    // hexadecimal ring hash; equal epochs mean equal targets
	Ring          string         `json:"ring"`                     // ring parameters
	Members       []MemberStatus `json:"members"`                  // sorted by ID, including this node
	Partitions    int            `json:"partitions"`               // partitions held
	Wanted        int            `json:"wanted"`                   // partitions assigned but not yet held
	Deciding      bool           `json:"deciding"`                 // a quorum acknowledges this node; false at a gateway
	Outage        time.Duration  `json:"outage_ns"`                // time without a quorum, during which on_lost applies; or 0
	Holders       int            `json:"holders"`                  // holders that count for the quorum, including missing ones
	Missing       []ring.Member  `json:"missing,omitempty"`        // counted holders that disappeared without leaving, sorted
	Joining       bool           `json:"joining,omitempty"`        // awaiting admission by a quorum
	Keys          int            `json:"keys"`                     // buckets in memory
	Reservations  int            `json:"reservations"`             // outstanding on this node's keys
	Evicted       uint64         `json:"evicted"`                  // buckets dropped because MaxKeys was reached
	QuotasDropped uint64         `json:"quotas_dropped,omitempty"` // used quotas or their replicas dropped at MaxKeys
	QuotasRefused uint64         `json:"quotas_refused,omitempty"` // requests for new keys rejected to preserve quotas
	Shared        uint64         `json:"shared"`                   // checks decided by a shared bucket because LimitKeys was reached
	Degraded      uint64         `json:"degraded"`                 // checks decided without their holder
	Repeated      uint64         `json:"repeated"`                 // checks denied from the cache
	Leased        uint64         `json:"leased"`                   // checks allowed by a lease
	Uptime        time.Duration  `json:"uptime_ns"`                // since Run
	State         *StateStatus   `json:"state,omitempty"`
	Ledger        LedgerStatus   `json:"ledger,omitzero"` // the replicated overrides and API keys

	SteppedDown ring.Member `json:"stepped_down,omitempty"` // the holder that holds no keys because of its disk or a broken link
	Impaired    string      `json:"impaired,omitempty"`     // if set, why traffic should prefer healthy nodes

	// partitions in the whole cluster whose spend is lost: see Node.BeginAnew
	UnknownPartitions int      `json:"unknown_partitions,omitempty"`
	Warnings          []string `json:"warnings,omitempty"` // problems with saved state, members, configuration or CPU

	Embedded bool `json:"embedded,omitempty"` // see Config.Embedded

	RejectedReload string `json:"rejected_reload,omitempty"` // see Config.RejectedReload
	JoinError      string `json:"join_error,omitempty"`      // why the node has not joined yet, with advice; also in Warnings

	Certificate *CertificateStatus `json:"certificate,omitempty"` // the next to expire; not set by Node.Status
	Admin       string             `json:"admin,omitempty"`       // admin address, if any; not set by Node.Status
}

// CertificateStatus describes a certificate. The host program fills it in.
type CertificateStatus struct {
	Setting string    `json:"setting"` // the flag or route that configures it
	Ends    time.Time `json:"ends"`
	Urgent  bool      `json:"urgent,omitempty"` // renewal is overdue
}

// MemberStatus is what a node knows of one member.
type MemberStatus struct {
	ID         ring.Member `json:"id"`
	Role       Role        `json:"role"`
	Peer       string      `json:"peer"`               // address for node-to-node checks
	Gossip     string      `json:"gossip"`             // address for membership
	Clients    string      `json:"clients,omitempty"`  // gRPC client address, if advertised
	Partitions int         `json:"partitions"`         // partitions whose target is this member
	Policy     string      `json:"policy,omitempty"`   // hexadecimal policy hash, if any
	Refusal    string      `json:"refusal,omitempty"`  // why either side rejects the connection
	Domain     string      `json:"domain,omitempty"`   // failure domain, if any
	Zone       string      `json:"zone,omitempty"`     // availability zone, if known
	Draining   bool        `json:"draining,omitempty"` // handing off before it leaves
	Self       bool        `json:"self,omitempty"`
}

// HasHolder reports whether a member holds keys.
func (s Status) HasHolder() bool {
	return slices.ContainsFunc(s.Members, func(m MemberStatus) bool { return m.Role == RoleHolder })
}

// Trouble explains why on_lost decides all checks, or returns "" without an outage.
func (s Status) Trouble() string {
	problem, fix := s.DiagnoseOutage()
	if problem != "" && (s.Joining || s.hasBlockedPeerPort()) { // other outages often end by themselves
		return problem + "; " + fix
	}
	return problem
}

// DiagnoseOutage is like Trouble, but always has the fix, and returns it separately. Both results
// are "" without an outage.
func (s Status) DiagnoseOutage() (problem, fix string) {
	const prefix = "on_lost decides all checks: "
	outage, fix := s.Outage.Round(time.Second), advice.MissingHolders.For(s.Embedded)
	switch {
	case s.Outage == 0:
		return "", ""
	case s.hasBlockedPeerPort():
		return fmt.Sprintf(prefix+"no quorum for %s, although gossip lists all holders", outage),
			fmt.Sprintf("check that no firewall blocks a peer port (%s), which differs from the gossip port", s.peerAddresses())
	case s.Role == RoleGateway:
		return fmt.Sprintf(prefix+"no quorum for %s; this gateway reaches no holder that has one", outage), fix
	case s.Joining:
		return fmt.Sprintf(prefix+"the node has waited %s for a quorum of the holders to admit it", outage), fix
	}
	return fmt.Sprintf(prefix+"no quorum for %s; this node reaches fewer than %d of %d holders", outage, s.Holders/2+1, s.Holders), fix
}

// hasBlockedPeerPort is meaningful only during an outage.
func (s Status) hasBlockedPeerPort() bool {
	return len(s.Missing) == 0 && s.Role == RoleHolder && len(s.Members) > 1 && len(s.Members) >= s.Holders
}

func (s Status) peerAddresses() string {
	var all []string
	for i := range s.Members[:min(len(s.Members), peers.MaxNames)] {
		all = append(all, s.Members[i].Peer)
	}
	return strings.Join(all, ", ")
}

// hasLoopbackPeer reports whether other machines can gossip with a node, but not forward to it.
func hasLoopbackPeer(gossipAddr, peerAddr string) bool {
	g, gossipErr := netip.ParseAddrPort(gossipAddr)
	p, peerErr := netip.ParseAddrPort(peerAddr)
	return gossipErr == nil && peerErr == nil && p.Addr().IsLoopback() && !g.Addr().IsLoopback()
}

// Status returns the current status. Most of it is empty before the node is ready.
func (n *Node) Status() Status {
	defer n.guard.Catch(nil)
	s := Status{
		Node: n.self.name, Role: RoleHolder, Label: n.self.config.Label, Ring: n.self.config.Ring.String(),
		Degraded: n.fallback.decided.Load(),
		Policy:   telemetry.PolicyHash(n.policy.Load()), Policies: 1, Embedded: n.self.config.Embedded,
		Repeated: n.denials.Hits(), Leased: n.borrower.Checks(),
	}
	if n.self.isGateway() {
		s.Role = RoleGateway
	}
	if first := n.guard.Err(); first != nil {
		s.Problems = []string{first.Error()}
		return s
	}
	stats := n.store.Stats()
	s.Keys, s.Evicted, s.Reservations, s.Shared = stats.Keys, stats.Evicted, stats.Reservations, stats.Shared
	s.QuotasDropped, s.QuotasRefused = n.capacity.dropped.count.Load(), n.capacity.rejected.count.Load()
	if started := n.self.startTime(); !started.IsZero() {
		s.Uptime = time.Since(started)
	}
	s.State, s.Ledger, s.Problems = n.stateStatus(), n.ledgerStatus(), n.readiness.problems()
	s.UnknownPartitions = n.unknown.unknownInCluster()
	for _, inc := range driver.Read(n.driver, func(c *core.Core) []core.Incarnation { return c.AbsentHolders(n.self.now()) }) {
		s.Missing = append(s.Missing, inc.ID)
	}
	s.Holders, s.Joining = int(n.driver.Outage().Voters()), n.driver.Outage().IsJoining()
	if v := n.peers.View(); v != nil {
		s.SteppedDown = v.SteppedDown()
	}
	s.Impaired = s.impairment(n.driver.Health(), n.driver.IsDeciding(n.self.now()))
	s.Warnings = s.warnings(n.driver.Partitions())
	addJoinWarnings(&s, n)
	n.self.runQueue.addWarning(&s)
	n.addLedgerProblems(&s)
	if rejected := n.self.config.RejectedReload; rejected != nil {
		if s.RejectedReload = rejected(); s.RejectedReload != "" {
			s.Warnings = append(s.Warnings, s.RejectedReload)
		}
	}
	v := n.peers.View()
	if v == nil {
		return s
	}
	s.Ready = n.self.hasServed() && !n.self.leaving.Load() && len(s.Problems) == 0
	s.Epoch = fmt.Sprintf("%016x", v.Table.Epoch())
	held := driver.Read(n.driver, func(c *core.Core) [2]int { return [2]int{c.Held(), c.Wants()} })
	s.Partitions, s.Wanted = held[0], held[1]
	now := n.self.now()
	s.Deciding = n.driver.IsDeciding(now)
	// otherwise it forwards all checks
	if start, ok := n.driver.Outage().Start(); ok && (s.SteppedDown != n.self.name || n.driver.Outage().IsCertain()) {
		s.Outage = max(now.Sub(start), 1)
	}
	policies, rejections := map[uint64]bool{}, n.readiness.rejections()
	for i, m := range v.Members {
		targets := 0
		if at, ok := v.Table.Index(m.ID); ok {
			targets = v.Table.Count(at)
		}
		policies[m.Policy] = true
		s.Members = append(s.Members, MemberStatus{
			ID: m.ID, Role: roleOf(m.Member), Peer: m.Member.Peer, Gossip: m.Gossip, Clients: m.Clients, Partitions: targets,
			Policy: telemetry.PolicyHash(m.Policy), Refusal: rejections[m.ID].Reason, Domain: m.Domain, Zone: m.Zone,
			Draining: m.Draining, Self: i == v.Self,
		})
	}
	s.Policies = len(policies)
	addRingWarning(&s, v)
	if i := slices.IndexFunc(s.Members, func(m MemberStatus) bool { return hasLoopbackPeer(m.Gossip, m.Peer) }); i >= 0 {
		m := &s.Members[i]
		s.Warnings = append(s.Warnings, fmt.Sprintf("%s gossips on %s, but advertises the loopback peer address %s; %s",
			m.ID, m.Gossip, m.Peer, advice.LoopbackPeer.For(s.Embedded)))
	}
	return s
}

// Stats has a node's counts for monitoring, in more detail than Status.
type Stats struct {
	Partitions core.PartitionStats // held, wanted or replicated here
	Ring       int                 // all partitions with a target
	Buckets    store.Stats         // held here
	Replicas   store.Stats         // of other holders' buckets
	Lent       store.Loans         // tokens leased to others
	Borrowed   Borrowed
	Unrefunded uint64 // rollbacks not confirmed in time; the tokens may stay charged
	Shed       uint64 // sync checks rejected under overload
	Gossip     gossip.Health

	MaxKeys, MaxReservations int // bounds of Buckets.Keys and Buckets.Reservations

	// RunQueueDelay is how long the process's goroutines wait for a CPU: the median of about the last
	// 10 seconds. From 50 ms, Status has a warning.
	RunQueueDelay time.Duration
}

// Borrowed describes the tokens that other nodes have lent to a node.
type Borrowed struct {
	Keys   int
	Tokens int64
}

// Stats returns the node's counts, or zeros after a panic. It takes about 100 µs, so do not call
// it per request.
func (n *Node) Stats() Stats {
	defer n.guard.Catch(nil)
	if n.guard.Err() != nil {
		return Stats{}
	}
	now := n.self.now()
	s := Stats{
		Buckets: n.store.Stats(), Replicas: n.replicas.Stats(), Lent: n.store.Loans(now),
		Unrefunded: n.refunds.Failures(), Shed: n.checker.backlog.Shed(), RunQueueDelay: n.self.runQueue.delay(),
	}
	s.Borrowed.Keys, s.Borrowed.Tokens = n.borrower.Tokens(now)
	s.MaxKeys, s.MaxReservations = n.store.Capacity()
	if g := n.self.openGossip(); g != nil {
		s.Gossip = g.Health()
	}
	if v := n.peers.View(); v != nil && len(v.Table.Members()) > 0 {
		s.Ring = v.Table.Params().Partitions
	}
	s.Partitions = driver.Read(n.driver, func(c *core.Core) core.PartitionStats { return c.PartitionStats(now) })
	return s
}

// Place has the members that are responsible for a key.
type Place struct {
	Partition ring.Partition `json:"partition"`
	Target    ring.Member    `json:"target"` // the member that should hold the key
	Holder    ring.Member    `json:"holder"` // last known holder, or ""
	Heir      ring.Member    `json:"heir"`   // keeps the target's replica; "" if none
	Term      protocol.Term  `json:"term"`   // last known
}

// Locate returns key's partition and the members responsible for it. Errors wrap ErrNotReady or
// bucket.ErrKey. It may take milliseconds, so do not call it per request.
func (n *Node) Locate(key string) (_ Place, err error) {
	defer n.guard.Catch(&err)
	v := n.peers.View()
	if v == nil {
		return Place{}, ErrNotReady
	}
	if err := bucket.CheckKey(key); err != nil {
		return Place{}, err
	}
	p := v.Table.Partition(ring.Hash(key))
	place := Place{Partition: p, Target: v.Table.Target(p)}
	place.Holder, place.Term = n.driver.Route(p)
	if place.Heir, err = v.HeirOf(p); err != nil {
		return Place{}, err
	}
	return place, nil
}

// Targets returns the members of the ring, and for each partition the index of its target among
// them. It is nil before the node has joined. The caller owns both slices.
func (n *Node) Targets() (members []ring.Member, targets []uint16) {
	v := n.peers.View()
	if v == nil {
		return nil, nil
	}
	targets = make([]uint16, n.driver.Partitions())
	for p := range targets {
		targets[p] = uint16(max(v.Table.TargetIndex(ring.Partition(p)), 0))
	}
	return slices.Clone(v.Table.Members()), targets
}

// impairment returns Status.Impaired. isHeard means that a quorum acknowledges this node.
func (s Status) impairment(h core.Health, isHeard bool) string {
	hasSteppedDown := s.SteppedDown == s.Node
	switch {
	case h.DiskFailed && hasSteppedDown:
		return "the node has stepped down because its state directory cannot be written; check the disk"
	case h.DiskFailed:
		return "the state directory cannot be written; check the disk"
	case hasSteppedDown && len(h.Unreachable) > 0:
		return fmt.Sprintf("the node has stepped down because its link to %v is broken; check the network and firewalls", h.Unreachable)
	case hasSteppedDown && !isHeard:
		return "the node has stepped down because no other holder reaches its peer port; " + advice.PeerUnreachable.For(s.Embedded)
	case hasSteppedDown:
		return "the node has stepped down, and returns by itself once its disk works and all holders have reached its peer port for a while"
	}
	return ""
}
