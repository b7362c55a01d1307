package peers

import (
	"errors"
	"fmt"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
)

// ErrOlderMembers is wrapped by the errors of operations that need a newer release on every member.
var ErrOlderMembers = errors.New("members run an earlier release")

// historyError returns the HistoryErr of v.
func (v *View) historyError() error {
	var older []string
	for i := range v.Gossiped {
		if m := &v.Gossiped[i]; !m.History {
			older = append(older, string(m.ID))
		}
	}
	if len(older) == 0 {
		return nil
	}
	names := strings.Join(older[:min(len(older), MaxNames)], ", ")
	if len(older) > MaxNames {
		names += fmt.Sprintf(" and %d more", len(older)-MaxNames)
	}
	return fmt.Errorf("%w, which has no sliding limits, bans, blocks or clearing: upgrade %s first", ErrOlderMembers, names)
}

// CheckLimit returns v.HistoryErr if older members do not support l. v may be nil.
func (v *View) CheckLimit(l *bucket.Limit) error {
	if v == nil || v.HistoryErr == nil || !l.KeepsHistory() {
		return nil
	}
	return v.HistoryErr
}

// Encode returns msg in a format that m can read. An older member would reject a whole message with history, and handoffs would
// stall during a rollback. So it gets the message without.
func (m *Member) Encode(msg *core.Message) []byte {
	if m.History {
		return msg.Append(nil)
	}
	if msg.HasWindowsOrBans() && !m.lacksHistory.Swap(true) {
		m.directory.config.OnHistoryDropped(&m.Member)
	}
	return msg.AppendWithoutHistory(nil)
}
