package peers

import (
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/pairs"
	"github.com/noriahq/noria/ring"
)

// A change is a member that differs between two views. The field was is nil if it has joined, and the field is if it is gone.
type change struct{ was, is *Member }

// Changes has the members that differ between two views, in order of their IDs. In a large fleet these are few of all.
type Changes []change

// ChangesTo returns the members that differ between v and the next view.
func (v *View) ChangesTo(next *View) (all Changes) {
	for was, is := range pairs.ByID(v.Gossiped, next.Gossiped) {
		var c change
		if was >= 0 {
			c.was = v.Members[was]
		}
		if is >= 0 {
			c.is = next.Members[is]
		}
		if c.was != c.is {
			all = append(all, c)
		}
	}
	return all
}

// IsPartOf reports whether all members of v are among the given ones, and have not changed. These are sorted by ID.
func (v *View) IsPartOf(members []gossip.Member) bool {
	for was, is := range pairs.ByID(v.Gossiped, members) {
		if was >= 0 && (is < 0 || v.Gossiped[was] != members[is]) {
			return false
		}
	}
	return true
}

// CloseUnused closes those connections of the old view that the new one does not use.
func (all Changes) CloseUnused() {
	for _, c := range all {
		if c.was != nil && c.was.Conn != nil && (c.is == nil || c.is.Conn != c.was.Conn) {
			c.was.Conn.Close()
		}
	}
}

// MaxNames is how many members one line of the log names.
const MaxNames = 20

// LogAttrs returns the names of the members by their kind of change, as attributes for the log.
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

// describe returns the key of c in the log, or "" if it is not logged, and the member's ID.
func (c change) describe() (key string, id ring.Member) {
	switch {
	case c.is == nil && c.was.Draining:
		return "left", c.was.ID
	case c.is == nil:
		return "lost", c.was.ID
	case c.was == nil:
		key = "joined"
	case c.was.Boot != c.is.Boot:
		key = "restarted"
	case c.is.Draining && !c.was.Draining:
		key = "leaving"
	case c.was.Gateway && !c.is.Gateway:
		key = "holding"
	}
	return key, c.is.ID
}
