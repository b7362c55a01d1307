package store

// An unconfirmedList is an intrusive list of a key's reservations whose last change no replica has
// acknowledged. It needs no bound of its own.
type unconfirmedList struct {
	ended, open *reservation // the newest change of each kind
}

type unconfirmedLinks struct {
	older *reservation
	from  **reservation // the pointer to this reservation; nil if it is not listed
}

func (res *reservation) isUnconfirmed() bool { return res.unconfirmed.from != nil }

// add makes res the newest change.
func (l *unconfirmedList) add(res *reservation) {
	res.unconfirmed.unlink()
	head := &l.open
	if res.hasEnded() || res.round > 1 { // a reused ID implies that its earlier reservation ended
		head = &l.ended
	}
	res.unconfirmed = (unconfirmedLinks{older: *head, from: head})
	if *head != nil {
		(*head).unconfirmed.from = &res.unconfirmed.older
	}
	*head = res
}

func (u *unconfirmedLinks) unlink() {
	if u.from == nil {
		return
	}
	*u.from = u.older
	if u.older != nil {
		u.older.unconfirmed.from = u.from
	}
	*u = unconfirmedLinks{}
}

// first returns up to most reservations whose IDs are not in except. It prefers those that have
// ended, and then the newest.
func (l *unconfirmedList) first(most int, except map[string]bool) (some []*reservation) {
	for _, res := range [...]*reservation{l.ended, l.open} {
		for ; res != nil && len(some) < most; res = res.unconfirmed.older {
			if !except[res.id] {
				some = append(some, res)
			}
		}
	}
	return some
}
