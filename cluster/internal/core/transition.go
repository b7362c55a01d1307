package core

// A transition has the groups of fields (see partition) that a partition needs only until the
// cluster has converged. It exists only while one of them does, so that an idle node pays one
// pointer per partition for all of them.
type transition struct {
	claim    sparse[claimProgress]
	incoming sparse[*assembly] // a handoff
	outgoing sparse[outgoingHandoff]
	frozen   sparse[frozenCopy]
	saved    sparse[savedCopy]

	branchBase sparse[version] // the version that a failover started from, until branchHeld prepares for a split brain

	// The members whose queues have the partition, so that it is not added twice. A mark lasts as long
	// as the queue's entry, even if that has become obsolete.
	handoffMark, replicaMark sparse[*member]
}

// A transient is one group of a partition's transition. It has the methods of a sparse.
type transient[T any] struct {
	transition *sparse[transition]
	group      func(*transition) *sparse[T]
}

func (t transient[T]) get() (value T) {
	if t.transition.value == nil {
		return value
	}
	return t.group(t.transition.value).get()
}

func (t transient[T]) edit() *T { return t.group(t.transition.edit()).edit() }

func (t transient[T]) update(change func(*T)) {
	if t.transition.value != nil {
		t.group(t.transition.value).update(change)
	}
}

func (t transient[T]) set(value T) { *t.edit() = value }

// clear also frees the transition, if this was its last group.
func (t transient[T]) clear() {
	if all := t.transition.value; all != nil {
		t.group(all).clear()
		if *all == (transition{}) {
			t.transition.clear()
		}
	}
}

func (q *partition) claim() transient[claimProgress] {
	return transient[claimProgress]{&q.transition, func(t *transition) *sparse[claimProgress] { return &t.claim }}
}

func (q *partition) incoming() transient[*assembly] {
	return transient[*assembly]{&q.transition, func(t *transition) *sparse[*assembly] { return &t.incoming }}
}

func (q *partition) outgoing() transient[outgoingHandoff] {
	return transient[outgoingHandoff]{&q.transition, func(t *transition) *sparse[outgoingHandoff] { return &t.outgoing }}
}

func (q *partition) frozen() transient[frozenCopy] {
	return transient[frozenCopy]{&q.transition, func(t *transition) *sparse[frozenCopy] { return &t.frozen }}
}

func (q *partition) saved() transient[savedCopy] {
	return transient[savedCopy]{&q.transition, func(t *transition) *sparse[savedCopy] { return &t.saved }}
}

func (q *partition) branchBase() transient[version] {
	return transient[version]{&q.transition, func(t *transition) *sparse[version] { return &t.branchBase }}
}

func (q *partition) handoffMark() transient[*member] {
	return transient[*member]{&q.transition, func(t *transition) *sparse[*member] { return &t.handoffMark }}
}

func (q *partition) replicaMark() transient[*member] {
	return transient[*member]{&q.transition, func(t *transition) *sparse[*member] { return &t.replicaMark }}
}

// markQueued reports whether m's queue lacked the partition.
func markQueued(mark transient[*member], m *member) bool {
	was := mark.get()
	mark.set(m)
	return was != m
}

// unmarkQueued reports whether the partition was last queued for m.
func unmarkQueued(mark transient[*member], m *member) bool {
	if mark.get() != m {
		return false
	}
	mark.clear()
	return true
}
