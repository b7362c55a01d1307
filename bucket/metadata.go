package bucket

// metadata has the numbers that describe a copy of a partition. Each is stored and exchanged as the debt of an internal record. Only
// this file converts between the two forms.
type metadata struct {
	branch    uint64
	hasBranch bool
	loss      Loss
}

// These are the keys of the records that have the number of the branch, and the numbers of a Loss.
const (
	branchKey    = "\xfdbranch"
	lossTermKey  = "\xfdterm"
	lossRoundKey = "\xfdround"
)

// numberState returns the record that stores a number, which must be less than MaxQuota.
func numberState(key string, number uint64) State {
	return State{Key: key, Limit: Limit{Burst: MaxQuota}, Debt: int64(number)}
}

func encodeBranch(branch uint64) State { return numberState(branchKey, branch) }

func encodeLoss(loss Loss) []State {
	return []State{numberState(lossTermKey, loss.Term), numberState(lossRoundKey, loss.Round)}
}

// decodeMetadata returns the metadata among the given states. Missing numbers are 0.
func decodeMetadata(states ...State) (m metadata) {
	for i := range states {
		switch st := &states[i]; st.Key {
		case branchKey:
			m.branch, m.hasBranch = uint64(st.Debt), true
		case lossTermKey:
			m.loss.Term = uint64(st.Debt)
		case lossRoundKey:
			m.loss.Round = uint64(st.Debt)
		}
	}
	return m
}

// lossOf returns the Loss of partition part, which is zero unless the partition is unknown. The caller has locked the shard.
func (s *Store) lossOf(part int) Loss {
	number := func(key string) uint64 {
		if r := s.table.find(part, key); r != nil {
			return uint64(r.bucket.Debt())
		}
		return 0
	}
	return Loss{Term: number(lossTermKey), Round: number(lossRoundKey)}
}
