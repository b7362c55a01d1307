package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// A Kind is a message type.
type Kind uint8

// Message types.
const (
	Heartbeat Kind = iota // reports liveness and missing members
	Claim                 // requests the sender's target partitions
	Handoff               // transfers partitions
	Fetch                 // requests replicas for a failover
	Replicate             // sends changes or full replicas to the heir
	Release               // lets the receiver drop replicas
	Merge                 // offers or sends buckets from disk, or set aside, to their holder
	kinds
)

// A Message is a request between Cores. It is immutable once sent.
type Message struct {
	Kind  Kind
	Boot  uint64 // the sender's incarnation
	Epoch uint64 // hash of the sender's view
	Round uint64 // Claim, Fetch: the claim round; Replicate, Release: a sequence number
	Fleet Term   // Heartbeat, Handoff: the cluster ID

	Wanted           []ring.Partition // Claim, Fetch: the partitions; Fetch lists the most urgent first
	MissingVoters    []Incarnation    // Heartbeat: missing voters
	Exited           []Incarnation    // Heartbeat: members that left or exited; evacuation: members that resigned to the sender
	MissingNonVoters []Incarnation    // Heartbeat: missing gateways and other non-voters
	Parts            []Parcel         // without buckets in a Release or an offer

	Awaited bool // a request waits for these changes

	// SavesVoters, in stored data only, marks a journaled Heartbeat from a release that saves voter
	// sets. Its absence reveals a downgrade, which outdates the saved set.
	SavesVoters bool

	Stage    Stage // of the sender's admission
	Inherits bool  // the sender is restarting the cluster from disk

	Quorum string // Heartbeat: the sender's state in the consensus on who votes

	mergeState mergeState // Heartbeat from a holder

	isEvacuation bool // Merge: copies that a leaving node sends unrequested; see evacuate.go
	resigns      bool // evacuation: the sender has renounced its vote
}

// NeedsCommit reports whether to commit the journal before sending m. Send m even if that fails.
func (m *Message) NeedsCommit() bool {
	return m.Kind == Handoff && slices.ContainsFunc(m.Parts, func(pl Parcel) bool { return !pl.Stale })
}

// IsDescribed reports whether m describes each copy that its receiver would compare or merge. Receive
// ignores any other message. A roll from d8c31b6a needs this check: its predecessor announces the same
// protocol versions, but sends no descriptions.
func (m *Message) IsDescribed() bool {
	if m.Kind != Handoff && m.Kind != Merge {
		return true
	}
	for i := range m.Parts {
		pl := &m.Parts[i]
		if pl.Chunk == 0 && !pl.Watermark && (m.Kind == Merge || pl.Stale) && !pl.isDescribed() {
			return false
		}
	}
	return true
}

func (m *Message) hasClusterID() bool { return m.Kind == Heartbeat || m.Kind == Handoff }

// An Incarnation is one process lifetime of a member, usually an absent one.
type Incarnation struct {
	ID   ring.Member
	Boot uint64
	For  time.Duration // time since first missed, in whole milliseconds
}

// A Parcel is a chunk of one partition's state: part of a full copy, incremental changes, or only a
// version.
type Parcel struct {
	Partition ring.Partition
	Term      Term          // the receiver's new term in a non-stale handoff; otherwise the buckets' term
	Round     uint64        // Handoff: the claim round; otherwise a sequence number
	Chunk     int           // 0 to Chunks-1
	Chunks    int           // 0 for incremental changes
	ColdFor   time.Duration // with Cold: time since the loss
	LostTerm  Term          // with Cold: the lost buckets' term, or 0 if unknown

	Cold      bool // first parcel: the partition has lost buckets
	Stale     bool // Handoff: transfers no ownership; journal: drops the copy
	Watermark bool // Release: only a minimum version for failover; see watermark.go

	States   []store.State
	Changes  []store.Change
	IDs      []store.ChargedID // request IDs; on the wire, also those of Changes
	Reserved []store.Reserved  // reservations; likewise

	// attempt numbers the retries of a handoff. Their parcels must not be mixed, because omitting
	// refilled buckets shifts the others.
	attempt uint32

	fillSeq uint64 // changes for a next heir: the full replica in flight, which they follow

	// baseSeq is set for the member that has had every confirmed change since this full replica, which
	// the sender made at an earlier term. That replica stays full.
	baseSeq uint64

	// description is in the first parcel of a stale handoff or merge, in an offer, and in the last parcel
	// of a journaled copy. Its time is relative to the export.
	description *description
	ancestors   []version // with the description of a merge

	captured []store.Captured // reservations to export during encoding: see Config.DefersExport
}

// handoffParcel returns a handoff's header.
func handoffParcel(p ring.Partition, claimRound uint64, isStale bool) Parcel {
	return Parcel{Partition: p, Round: claimRound, Stale: isStale}
}

// claimRound returns the claim round to which a parcel of a Handoff responds.
func (p *Parcel) claimRound() uint64 { return p.Round }

func versionedParcel(p ring.Partition, v version) Parcel {
	return Parcel{Partition: p, Term: v.Term, Round: v.Seq}
}

func watermarkParcel(p ring.Partition, v version) Parcel {
	return Parcel{Partition: p, Term: v.Term, Round: v.Seq, Watermark: true}
}

// seq returns the sequence number of a parcel outside a Handoff. It identifies the full copy being
// sent, the heir's replica or a watermark in a Release, or the last change in an offer.
// journal.go lists its use in records.
func (p *Parcel) seq() uint64 { return p.Round }

func (p *Parcel) version() version { return versionAt(p.Term, p.seq()) }

func (p *Parcel) setVersion(v version) { p.Term, p.Round = v.Term, v.Seq }

// A Reply is the response to a Message.
type Reply struct {
	// Known reports whether the sender's current incarnation is in the receiver's view.
	Known bool

	Epoch   uint64 // hash of the receiver's view
	Boot    uint64 // the receiver's incarnation
	Founded bool   // some partition has had a holder

	MissingVoters    []Incarnation // MissingVoters, Exited and MissingNonVoters are as in Message
	Exited           []Incarnation
	MissingNonVoters []Incarnation
	Partitions       []PartitionInfo  // Claim: parallel to Wanted
	Taken            []ring.Partition // Handoff: fully received; Merge: merged or outdated
	Partial          []ring.Partition // Handoff: parcels outstanding
	Rejected         []ring.Partition // Handoff: rejected, and never held at that term

	DeposedBy []PartitionInfo // Replicate: rejected, with the higher term and its holder, or with another holder's equal term

	Stage     Stage         // of the receiver's admission
	Inherits  bool          // the sender inherits its previous incarnation's vote
	SessionID uint64        // changes after any view without the sender, and is 0 during one
	Left      []Incarnation // Heartbeat: those in MissingVoters that were seen to leave

	Quorum string // as in Message; only a digest except for Heartbeat

	UpgradeHolders int // Claim: the holder count in a pre-journal snapshot, or 0

	Standing Standing // Heartbeat: the caller of Core.Receive sets it, for gateways

	defersFailover bool             // Claim: a missing member may still serve, or a restart lacks its quorum
	reports        []replicaReport  // Claim
	awaited        []ring.Partition // Handoff: requests wait for these, so send them first
	raisedTerms    []PartitionInfo  // Handoff: taken at a higher term than was sent
	unconfirmed    []ring.Partition // Replicate: retry these changes
	wantedOffers   []ring.Partition // Merge: send the offered buckets
	redirects      []PartitionInfo  // Merge: not held here, with any known holder
}

// A Standing says whether a node has a quorum.
type Standing uint8

// Standings.
const (
	Unreported Standing = iota // by a node of d8c31b6a
	Deciding                   // it has a quorum
	Paused                     // it has none, but may soon have one, so checks wait
	NoQuorum                   // it has confirmed an outage, and applies on_lost without waiting
	standings
)

// A PartitionInfo is a node's knowledge of one partition.
type PartitionInfo struct {
	Partition ring.Partition
	Status    Status
	Term      Term        // highest known
	Copy      Term        // the replica's term, or 0
	Holder    ring.Member // if known and not the node itself
}

// placeOf returns p's entry, or nil.
func placeOf(places []PartitionInfo, p ring.Partition) *PartitionInfo {
	if i := slices.IndexFunc(places, func(at PartitionInfo) bool { return at.Partition == p }); i >= 0 {
		return &places[i]
	}
	return nil
}

// A Status is the response to a claim of one partition.
type Status uint8

// Claim statuses.
const (
	NotHeld     Status = iota // the node does not have the partition
	WillHandOff               // it will hand it off
	WillKeep                  // it has or expects it, and will not hand it off
	statuses
)
