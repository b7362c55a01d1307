package bucket

// A rate recovers from a lost bucket within its period, but a quota or a ban does not. These are
// hard limits, and have safer defaults.

// IsQuota reports whether l is written "quota …": it never refills, or resets by the calendar.
func IsQuota(l *Limit) bool {
	return l.Tokens == 0 && l.Burst > 0 && (l.Window == None || l.Window >= Hour && l.Window <= Year)
}

// IsHard reports whether l is a quota, or bans keys.
func IsHard(l *Limit) bool { return IsQuota(l) || l.Ban.First != 0 }

// ApplyDefaults resolves an unset Durability and ColdStart of a hard limit. The node that receives
// r calls it, so holders treat what is still unset as Async and Full. It is idempotent.
func ApplyDefaults(r *Request) {
	isHard := IsHard(&r.Limit)
	if isHard && r.Durability == 0 {
		r.Durability = Sync
	}
	r.AwaitsCopies = isHard && r.ColdStart == 0 && r.Durability != Ephemeral && r.OnLost != Allow
}

// WireNumbers returns the numbers of d and c in messages between nodes, where Async and Full are 0.
func WireNumbers(d Durability, c ColdStart) (Durability, ColdStart) {
	if d == Async {
		d = 0
	}
	if c == Full {
		c = 0
	}
	return d, c
}
