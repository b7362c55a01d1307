package peers

import (
	"slices"

	"github.com/noriahq/noria/cluster/protocol"
)

// Version returns the newest protocol version that this node speaks.
func (d *Directory) Version() uint32 { return d.config.Version }

// Version returns the newest protocol version that this node shares with m, according to the gossip
// metadata of m's incarnation. It is the oldest supported version if m is nil or has restarted.
//
// A message can still reach a process that was rolled back an instant ago, so the older release
// must be able to reject or ignore whatever a newer version adds.
func (m *Member) Version() uint32 {
	oldest, _ := protocol.Supported()
	if m == nil || m.hasRestarted.Load() {
		return oldest
	}
	return max(oldest, m.sharedVersion)
}

// HoldersSpeak reports whether this node shares at least the given version with every holder in v.
// Holders that gossip has declared dead are not in v. It is false if v is nil or has no holders.
func (v *View) HoldersSpeak(version uint32) bool {
	return v != nil && len(v.Holding) > 0 && !slices.ContainsFunc(v.Holding, func(m *Member) bool { return m.Version() < version })
}

// OnHello records a peer's handshake. A transport may connect to a restarted member before gossip
// reports the restart, and the new process may run an older release.
func (d *Directory) OnHello(h protocol.Hello) {
	v := d.View()
	if v == nil {
		return
	}
	if m := v.Member(h.ID); m != nil && h.Boot > m.Boot {
		m.hasRestarted.Store(true)
	}
}
