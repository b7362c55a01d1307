package cluster

import (
	"errors"
	"fmt"
	"time"

	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/persist"
	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// StateStatus describes what a node with Config.StateDir has saved.
type StateStatus struct {
	Dir        string        `json:"dir"`
	Saved      time.Time     `json:"saved,omitzero"` // when the last save ended, or found nothing new; zero before the first
	Took       time.Duration `json:"took_ns"`        // of the last save
	Partitions int           `json:"partitions"`     // in the last save
	Bytes      int64         `json:"bytes"`          // in the last save
	Failures   uint64        `json:"failures"`       // saves that failed
	Loaded     int           `json:"loaded"`         // partitions read at startup
	Unmerged   int           `json:"unmerged"`       // loaded partitions not yet merged with other members' buckets
	Skipped    int           `json:"skipped"`        // torn or corrupt files at startup

	Founded        time.Time     `json:"founded,omitzero"`        // identifies the cluster; zero if its stored data has no ID
	Awaited        []ring.Member `json:"awaited,omitempty"`       // saved holders, while the node awaits their quorum
	Unknown        int           `json:"unknown"`                 // partitions held here whose spend is lost: see Node.BeginAnew
	JournalBytes   int64         `json:"journal_bytes"`           // since the last save began
	JournalErr     string        `json:"journal_error,omitempty"` // the journal's write error, if any
	PredatesVoters bool          `json:"-"`                       // the loaded files predate state format 4
	Unrecorded     uint64        `json:"unrecorded"`              // sync changes rejected because the journal failed
}

// ErrStateDir means that New cannot open Config.StateDir.
var ErrStateDir = protocol.ErrStateDir

// StateOwner returns the name of the node whose state is in dir, or "" if it has none.
func StateOwner(dir string) string { return snapshot.Owner(dir) }

// openState opens the directory and creates the journal. It may raise the incarnation number
// (boot), so it must run first.
func (n *Node) openState() (err error) {
	c := &n.self.config
	if c.StateDir != "" {
		switch c.State, err = snapshot.Open(c.StateDir, c.Name, c.Label); {
		case errors.Is(err, snapshot.ErrInUse):
			return fmt.Errorf("%w: %w: each node needs its own directory", ErrStateDir, err)
		case errors.Is(err, snapshot.ErrVersion):
			return fmt.Errorf("%w: %w: run that release, or use a different directory", ErrStateDir, err)
		case err != nil:
			return fmt.Errorf("%w: %w", ErrStateDir, err)
		}
		n.ownState = c.State
	}
	n.journal = persist.NewJournal(c.State, c.StateSyncAlways)
	if c.State == nil {
		return nil
	}
	info := c.State.Info()
	if mine := c.Ring.String(); info.Ring != "" && info.Ring != mine {
		return fmt.Errorf("%w: StateDir: %s was saved with the ring %q, this node has %q", ErrConfig, c.State.Path(), info.Ring, mine)
	}
	n.self.boot = max(n.self.boot, info.Boot+1) // the clock may have been set back since the last run
	return nil
}

// releaseState closes Config.StateDir once the node is closed and not running. Leave can still save
// after Run has failed.
func (n *Node) releaseState() error {
	n.self.mu.Lock()
	dir := n.ownState
	if dir == nil || !n.isClosed || n.running > 0 {
		n.self.mu.Unlock()
		return nil
	}
	n.ownState = nil
	n.self.mu.Unlock()
	return dir.Close()
}

func (n *Node) stateStatus() *StateStatus {
	dir := n.self.config.State
	if dir == nil {
		return nil
	}
	s := n.saver.Status()
	status := &StateStatus{
		Dir: dir.Path(), Saved: s.Saved, Took: s.Took, Partitions: s.Partitions, Bytes: s.Bytes, Failures: s.Failures,
		Loaded: s.Loaded, Skipped: s.Skipped,
		PredatesVoters: s.PredatesVoters,
	}
	n.driver.Inspect(func(c *core.Core) {
		status.Unmerged, status.Founded, status.Awaited = c.Unmerged(), c.Founded(), c.Awaited()
	})
	status.Unknown, status.JournalBytes, status.Unrecorded = len(n.store.UnknownPartitions()), dir.Journal().Size(), n.journal.Rejected()
	if err := dir.Journal().Err(); err != nil && n.peers.View() != nil {
		status.JournalErr = err.Error()
	}
	return status
}

// commitCoreMessages commits the journal after a batch of core messages. On failure it rejects the
// sync changes, whose indexes in reqs are in awaited. Handoffs are accepted anyway, because their
// sender may be leaving.
func (n *Node) commitCoreMessages(reqs []protocol.Request, awaited []int) {
	err := n.journal.Commit()
	if err == nil {
		return
	}
	for _, i := range awaited {
		n.journal.CountRejected()
		reqs[i].Response = protocol.Response{Status: protocol.Invalid, Failure: protocol.JournalFailed, Code: protocol.CodeOther, Reason: err.Error()}
	}
}
