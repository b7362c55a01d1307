package peers

import (
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/ring"
)

// A change has a nil before for a join, and a nil after for a departure.
type change struct{ before, after *Member }

// Changes is the diff of two views, sorted by ID.
type Changes []change

// ChangesTo returns the members that differ between v and the next view.
func (v *View) ChangesTo(next *View) (all Changes) {
	for was, is := range gossip.PairByID(v.Gossiped, next.Gossiped) {
		var c change
		if was >= 0 {
			c.before = v.Members[was]
		}
		if is >= 0 {
			c.after = next.Members[is]
		}
		if c.before != c.after {
			all = append(all, c)
		}
	}
	return all
}

// IsPartOf reports whether members, sorted by ID, contains all of v's unchanged.
func (v *View) IsPartOf(members []gossip.Member) bool {
	for was, is := range gossip.PairByID(v.Gossiped, members) {
		if was >= 0 && (is < 0 || v.Gossiped[was] != members[is]) {
			return false
		}
	}
	return true
}

// CloseUnused closes those connections of the old view that the new one does not use.
func (all Changes) CloseUnused() {
	for _, c := range all {
		if c.before != nil && c.before.Conn != nil && (c.after == nil || c.after.Conn != c.before.Conn) {
			c.before.Conn.Close()
		}
	}
}

// MaxNames is how many members one line of the log names.
const MaxNames = 20

// LogAttrs lists member names by kind of change.
func (all Changes) LogAttrs() (attrs []any) {
	names := map[string][]ring.Member{}
	for _, c := range all {
		if key, id := c.describe(); len(names[key]) < MaxNames {
			names[key] = append(names[key], id)
		}
	}
	for _, key := range []string{"joined", "restarted", "holding", "leaving", "left", "lost"} {
		if len(names[key]) > 0 {
			attrs = append(attrs, key, names[key])
		}
	}
	return attrs
}

// describe returns an empty key if c is not logged.
func (c change) describe() (key string, id ring.Member) {
	switch {
	case c.after == nil && c.before.Draining:
		return "left", c.before.ID
	case c.after == nil:
		return "lost", c.before.ID
	case c.before == nil:
		key = "joined"
	case c.before.Boot != c.after.Boot:
		key = "restarted"
	case c.after.Draining && !c.before.Draining:
		key = "leaving"
	case c.before.Gateway && !c.after.Gateway:
		key = "holding"
	}
	return key, c.after.ID
}
