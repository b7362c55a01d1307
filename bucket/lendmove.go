package bucket

import "time"

// importLoans records the loans in st. If the argument exactly is true, they replace the loans that were imported
// earlier. Otherwise the larger number counts.
func (s *Store) importLoans(now Instant, i int, r *record, st *State, exactly bool) {
	if st.Lent <= 0 && (!exactly || r.bits&hasExtras == 0) || s.plans.at(r.plan()).HasWindows() {
		return
	}
	x := s.addExtras(i, r)
	l := lease{
		tokens: min(max(st.Lent, 0), MaxBurst), until: now + Instant(min(max(st.LentFor, 0), importedLeaseMost)),
	}
	var was lease
	if k := x.findLease(""); k >= 0 {
		was = x.leases[k]
		x.removeLease(k)
	}
	if exactly {
		x.lost = 0
	} else {
		l.tokens, l.until = max(l.tokens, was.tokens), max(l.until, was.until)
		x.lost = max(x.lost-(l.tokens-was.tokens), 0) // st.Lent includes the lost tokens
	}
	if l.tokens > 0 {
		x.addLease(l)
	}
	s.refresh(now, i, r)
}

// exportLoans returns how many tokens of r, in shard i, are lent, and for how long another holder must expect borrowers
// to spend them. Lost tokens count as lent, so that the next holder does not lend them again.
func (s *Store) exportLoans(now Instant, i int, r *record) (tokens int64, left time.Duration) {
	x := s.extrasOf(i, r)
	if x == nil || x.lent+x.lost == 0 {
		return 0, 0
	}
	for k := range x.leases {
		left = max(left, x.leases[k].until.Sub(now)+leaseGrace)
	}
	return x.lent + x.lost, left
}

// spendSetAside records as spent all tokens of r, in shard i, that are set aside. Another copy of the bucket may not
// know that they are set aside, and may have taken the same tokens.
func (s *Store) spendSetAside(i int, r *record) {
	if x := s.extrasOf(i, r); x != nil {
		for k := range x.leases {
			x.lent, x.lost = x.lent-x.leases[k].next, x.lost+x.leases[k].next
			x.leases[k].next, x.leases[k].isKnown = 0, false
		}
	}
}
