package cluster

import (
	"fmt"
	"time"

	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/persist"
	"github.com/noriahq/noria/ring"
)

// StateStatus describes what a node with Config.State has saved.
type StateStatus struct {
	Dir        string        `json:"dir"`
	Saved      time.Time     `json:"saved,omitzero"` // when the last save ended, or found nothing new; zero before the first
	Took       time.Duration `json:"took_ns"`        // how long the last save took
	Partitions int           `json:"partitions"`     // the number of partitions in the last save
	Bytes      int64         `json:"bytes"`          // the size of the last save
	Failures   uint64        `json:"failures"`       // saves that failed
	Loaded     int           `json:"loaded"`         // partitions that were read at the start
	Unmerged   int           `json:"unmerged"`       // those of the loaded partitions that are not merged yet with the buckets of other members
	Skipped    int           `json:"skipped"`        // torn or corrupted files, which the node could not read completely at the start

	Founded        time.Time     `json:"founded,omitzero"`        // the identity of the cluster; zero if an older release has founded it
	Awaited        []ring.Member `json:"awaited,omitempty"`       // holders that the files name, while the node waits for a quorum of them
	Unknown        int           `json:"unknown"`                 // partitions held here whose spend is lost: see Node.BeginAnew
	JournalBytes   int64         `json:"journal_bytes"`           // the size of the journal since the last save began
	JournalErr     string        `json:"journal_error,omitempty"` // why the journal cannot be written; "" if it can
	PredatesVoters bool          `json:"-"`                       // the loaded files are from a release before state format 4
	Unrecorded     uint64        `json:"unrecorded"`              // changes with the durability sync that were rejected for that reason
}

// openState checks Config.State and makes its journal. It may raise the node's boot, so it must
// precede any other use of that.
func (n *Node) openState() error {
	c := &n.self.config
	n.journal = persist.NewJournal(c.State, c.StateSyncAlways)
	if c.State == nil {
		return nil
	}
	if n.self.isGateway() {
		return fmt.Errorf("%w: State: a gateway has no state to persist", ErrConfig)
	}
	info := c.State.Info()
	if mine := c.Ring.String(); info.Ring != "" && info.Ring != mine {
		return fmt.Errorf("%w: State: %s was saved with the ring %q, this node has %q", ErrConfig, c.State.Path(), info.Ring, mine)
	}
	n.self.boot = max(n.self.boot, info.Boot+1) // the clock may have been set back since the last run
	return nil
}

// stateStatus returns the StateStatus, or nil if the node saves nothing.
func (n *Node) stateStatus() *StateStatus {
	dir := n.self.config.State
	if dir == nil {
		return nil
	}
	s := n.saver.Status()
	status := &StateStatus{
		Dir: dir.Path(), Saved: s.Saved, Took: s.Took, Partitions: s.Partitions, Bytes: s.Bytes, Failures: s.Failures, Loaded: s.Loaded, Skipped: s.Skipped,
		PredatesVoters: s.PredatesVoters,
	}
	n.driver.Inspect(func(c *core.Core) {
		status.Unmerged, status.Founded, status.Awaited = c.Unsaved(), c.Founded(), c.Awaited()
	})
	status.Unknown, status.JournalBytes, status.Unrecorded = len(n.store.UnknownPartitions()), dir.Journal().Size(), n.journal.Rejected()
	if err := dir.Journal().Err(); err != nil && n.peers.View() != nil {
		status.JournalErr = err.Error()
	}
	return status
}

// commitTells commits the records of the messages among asks, if their senders rely on that. If the
// journal fails, the sender of a change for which a request waits gets no reply. Partitions are
// taken all the same: their former holder may be leaving.
func (n *Node) commitTells(asks []Ask, awaited []int) {
	err := n.journal.Commit()
	if err == nil {
		return
	}
	for _, i := range awaited {
		n.journal.CountRejected()
		asks[i].Answer = journalRejection(err)
	}
}
