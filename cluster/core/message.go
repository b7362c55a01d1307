package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A Kind is the kind of a Message.
type Kind uint8

// The kinds of messages.
const (
	Beat      Kind = iota // asks whether the receiver hears the sender
	Claim                 // asks for partitions of which the sender is the target
	Handoff               // hands partitions over
	Fetch                 // asks for the receiver's replicas of orphans
	Replicate             // brings changes of buckets, or whole replicas, to the heir
	Release               // allows the receiver to drop replicas that are not needed
	Merge                 // offers saved buckets to their holder, or sends them
	kinds
)

// A Message is what one Core sends to another. It must not be changed after it is sent.
type Message struct {
	Kind  Kind
	Boot  uint64 // the Boot of the sender
	Epoch uint64 // the epoch of the sender's view
	Round uint64 // the number of the sender's round in a claim or a fetch; the number of the message if it is about replicas
	Fleet Term   // in a beat or a handoff: the identity of the fleet

	Wanted []ring.Partition // in a claim or a fetch: the partitions asked for; in a fetch the most urgent come first
	Missed []Run            // in a beat: dead members that still count for the majority
	Gone   []Run            // in a beat: members that have left, or whose processes have ended
	Gates  []Run            // in a beat: gateways and other members without a vote that disappeared without leaving
	Parts  []Parcel         // the buckets; in a release, and in a merge that only offers buckets, the parcels have none

	Awaited bool // with changes: a request waits for them

	// SavesVoters marks a recorded beat of a release that also saves voter sets. After a downgrade and another upgrade, its absence
	// shows that the saved set is outdated.
	SavesVoters bool

	Stage    Stage // of the sender's admission
	Inherits bool  // in a gateway's beat: the receiver replaces a run that counted, so it needs no admission; from a holder: it restarts the fleet from its files

	Quorum string // in a beat: the sender's status in the agreement on voters

	// Deprecated: SeesJoining has no effect.
	SeesJoining bool
}

// NeedsCommit reports whether the sender's journal must be committed before m is sent. If that fails, m is sent all the same.
func (m *Message) NeedsCommit() bool {
	return m.Kind == Handoff && slices.ContainsFunc(m.Parts, func(pl Parcel) bool { return !pl.Stale })
}

func (m *Message) hasFleet() bool { return m.Kind == Beat || m.Kind == Handoff }

// A Run is one run of a member that is missing or gone.
type Run struct {
	ID   ring.Member
	Boot uint64
	For  time.Duration // how long ago a member first missed it, in whole milliseconds
}

// A Parcel contains buckets of one partition.
type Parcel struct {
	Partition ring.Partition
	Term      Term          // in a handoff that is not stale: the receiver's new term; otherwise the term of the sender's buckets
	Round     uint64        // in a handoff: the Round of the claim; in a whole replica: its number; in a release: the number of the heir's replica; in an offer: that of the last change
	Chunk     int           // the number of this parcel, from 0 to Chunks-1
	Chunks    int           // the number of parcels for the partition; 0 if this one has only changes
	Whole     uint64        // in a merge, without Cold: the number of the whole replica that the saved buckets include
	ColdFor   time.Duration // with Cold: how long ago the partition lost buckets

	Cold       bool // the partition has lost buckets before
	Stale      bool // in a handoff: another node may hold the partition, so this parcel does not make the receiver its holder; in an offer: the buckets are a replica
	Supersedes bool // in the first parcel of a whole replica: the receiver drops its older replica
	Watermark  bool // in a release: the version is only a watermark

	// Incomplete marks a stale handoff or a merge whose sender does not have all buckets of the partition. Such a handoff is also
	// Cold.
	Incomplete bool

	// LastOfHolder, without Cold, marks a stale handoff with the buckets that a holder had when it stopped deciding. The receiver
	// then merges no replica of that term into them: see hasAllOf.
	LastOfHolder bool

	// Fenced marks a stale handoff with sliding windows, whose holder stopped deciding before a successor began.
	Fenced bool

	// FromDisk marks a stale handoff with buckets that an earlier run has saved.
	FromDisk bool

	// These fields show whether one copy predates the cold start of another. They are 0 if unknown, and are never saved.
	LostTerm   Term          // in a handoff or whole replica of a cold partition: the term of the lost buckets
	StoppedFor time.Duration // in a stale handoff: for how long nobody has decided on these buckets

	States   []bucket.State
	Changes  []bucket.Change
	IDs      []bucket.Remembered // request IDs; on the wire the IDs of Changes are among them
	Reserved []bucket.Reserved   // reservations; on the wire those of Changes are among them

	captured []bucket.Captured // further reservations, which Append exports: see Config.DefersExport
}

// A Reply answers a Message.
type Reply struct {
	// Known reports whether the sender, in its present run, is a member of the receiver's view.
	Known bool

	Epoch   uint64 // the epoch of the receiver's view
	Boot    uint64 // the Boot of the receiver
	Founded bool   // some partition has had a holder

	Missed []Run // Missed, Gone and Gates are the same lists as in a Message
	Gone   []Run
	Gates  []Run
	Places []Place          // after a claim: the answer for each partition in Wanted, in the same order; after a handoff: see listAwaited
	Taken  []ring.Partition // after a handoff: partitions that have arrived; after a merge: partitions whose saved buckets are merged or outdated
	Partly []ring.Partition // after a handoff: partitions that still lack parcels; after a merge: partitions whose saved buckets have to be sent
	Never  []ring.Partition // after a handoff: partitions that the receiver refuses, and has never had at that term
	Over   []Place          // after replicas: partitions with a holder at a higher term, or with the term 0 if there was no room; after a handoff: see onHandoff; after a merge: partitions not held here; after a claim: see replicaStore.report

	Stage    Stage  // of the receiver's admission
	Inherits bool   // the sender replaces a run that counted, so it needs no admission
	Meeting  uint64 // changes whenever the receiver has had a view without the sender; 0 if it has one
	Left     []Run  // after a beat: the runs of its list Missed that the receiver saw leave

	Quorum string // as in a Message; after other messages than beats it only identifies the voter set

	UpgradeHolders int // after a claim: the argument of Upgrade.Begin, or 0

	// Deprecated: Seated and Leaving have no effect.
	Seated, Leaving []Run
}

// A Place describes what a node knows about one partition.
type Place struct {
	Partition ring.Partition
	Status    Status
	Term      Term        // the highest term of which the node has heard
	Copy      Term        // the term of the node's replica, 0 without one
	Holder    ring.Member // the holder, if the node knows it and is not the holder itself
}

// A Status is a node's answer to a claim of a partition.
type Status uint8

// The statuses.
const (
	Nothing Status = iota // the node does not have the partition
	Sends                 // the node has it, and will hand it over
	Keeps                 // the node has the partition or is about to get it, and does not hand it over to the claimer
	statuses
)
