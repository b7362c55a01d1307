package chaos

import "slices"

// maxGroup is the largest number of limits with the same Group.
const maxGroup = 8

// checkedWith returns, by key, that key and one key of each other limit in its group. limits maps
// keys to indices in p.Limits.
func (p Plan) checkedWith(limits []uint8) [][]int32 {
	keysOf := make([][]int32, len(p.Limits))
	for key, limit := range limits {
		keysOf[limit] = append(keysOf[limit], int32(key))
	}
	all := make([][]int32, len(limits))
	for limit, keys := range keysOf {
		group := p.Limits[limit].Group
		for i, key := range keys {
			all[key] = []int32{key}
			for other, partners := range keysOf {
				if other != limit && group != "" && p.Limits[other].Group == group && len(partners) > 0 {
					all[key] = append(all[key], partners[i%len(partners)])
				}
			}
		}
	}
	return all
}

func (p Plan) groupSize(group string) int {
	return len(slices.DeleteFunc(slices.Clone(p.Limits), func(l Limit) bool { return l.Group != group }))
}

func (h *History) keysOf(r *Record) []int32 {
	if h.Together == nil {
		return []int32{r.Key}
	}
	return h.Together[r.Key]
}
