package core

// An outgoingHandoff is the sender's side of a handoff. It begins when the sender promises the
// partition to a target that has requested (claimed) it, and ends when the buckets leave or are
// served here again.
type outgoingHandoff struct { //nolint:recvcheck // readers get a copy from sparse.get
	receiver *member
	round    uint64 // of the receiver's claim

	// Set when the buckets are first sent. Retries keep them, because an earlier attempt may have arrived.
	term    Term // at which the receiver serves; if isStale, the highest known
	isStale bool // no ownership is transferred

	attempt uint32 // the last one for round
	parcels int32  // in that attempt, or 0
	unacked int32  // of those
}

// promise directs the handoff at m's claim. m will reject whatever was sent for an older one.
func (o *outgoingHandoff) promise(m *member, round uint64) {
	*o = outgoingHandoff{receiver: m, round: round, term: o.term, isStale: o.isStale}
}

// cancel withdraws the promise. It remembers the term of buckets that were sent, since they may have arrived.
func (o *outgoingHandoff) cancel() { o.promise(nil, 0) }

// isDue reports whether m waits for an attempt, and none is in flight.
func (o outgoingHandoff) isDue(m *member) bool {
	return o.receiver == m && o.round != 0 && o.unacked <= 0
}

// makesHolder reports whether the handoff lets m serve at term.
func (o outgoingHandoff) makesHolder(m *member, term Term) bool {
	return !o.isStale && o.receiver == m && o.term == term
}

// begin fixes the receiver's term, given the highest known one.
func (o *outgoingHandoff) begin(term Term, isStale bool) {
	o.term, o.isStale = term, isStale
	if !isStale {
		o.term = term.next()
	}
}

// onSent begins the attempt that pl belongs to.
func (o *outgoingHandoff) onSent(pl *Parcel) {
	o.attempt, o.parcels, o.unacked = pl.attempt, int32(pl.Chunks), int32(pl.Chunks)
}

func (o outgoingHandoff) isLastAttempt(pl *Parcel) bool {
	return pl.attempt == o.attempt && pl.Chunks == int(o.parcels)
}

// onLost ends an attempt whose outcome is unknown.
func (o *outgoingHandoff) onLost() { o.unacked = 0 }

// onAcked counts one parcel, and reports whether it was the attempt's last.
func (o *outgoingHandoff) onAcked() bool {
	o.unacked--
	return o.unacked == 0
}

// clearIf clears a reference to m.
func clearIf(field **member, m *member) {
	if *field == m {
		*field = nil
	}
}
