package policy

import "cmp"

// StoredName returns the name under which the buckets, overrides and grants of l are stored. A
// rename does not change it.
func (l *Limit) StoredName() string { return cmp.Or(l.RenamedFrom, l.Name) }

// CurrentName returns the name of the limit with the given stored name. It returns stored if no
// limit was renamed from it.
func (p *Policy) CurrentName(stored string) string { return cmp.Or(p.renamed[stored], stored) }

func (l *Limit) renamedFromField() field {
	return omitFromHashIf(scalarField("renamed_from", "the limit's original name, under which its spend, overrides and grants stay stored",
		nameSchema(), &l.RenamedFrom, "", func(s string) (string, error) { return s, checkName(s) }), "")
}

// claimStoredName records the stored name of l, and adds an error if an earlier limit has the same one.
func (a *builder) claimStoredName(at position, l *Limit) {
	p, stored := a.policy, l.StoredName()
	if other := a.limits[p.CurrentName(stored)]; other != nil && other != l && other.StoredName() == stored {
		a.addErrorf(at, "limits.%s and limits.%s would share the spend stored under the name %s; remove renamed_from, or use another name",
			other.Name, l.Name, stored)
	}
	if stored == l.Name {
		return
	}
	if p.renamed == nil {
		p.renamed = map[string]string{}
	}
	p.renamed[stored] = l.Name
}
