package order

// A heap is a min-heap from which any value can be removed. Keys are stored inline, so comparisons follow no pointers.
type heap[T any] struct{ entries []entry[T] }

type entry[T any] struct {
	key      float64
	tie      uint64 // orders equal keys
	position *int   // the value's index plus one, or 0 while it is not in the heap
	value    T
}

func (e *entry[T]) before(o *entry[T]) bool { return e.key < o.key || e.key == o.key && e.tie < o.tie }

func (h *heap[T]) len() int { return len(h.entries) }

// first returns the value with the least key, or the zero value.
func (h *heap[T]) first() (value T) {
	if h.len() > 0 {
		value = h.entries[0].value
	}
	return value
}

// set inserts value, or changes its key.
func (h *heap[T]) set(value T, position *int, key float64, tie uint64) {
	e := entry[T]{key, tie, position, value}
	if *position == 0 {
		h.entries = append(h.entries, e)
		*position = h.len()
	}
	h.sift(*position-1, e)
}

func (h *heap[T]) remove(position *int) {
	if *position == 0 {
		return
	}
	i, n := *position-1, h.len()-1
	last := h.entries[n]
	h.entries[n], *position = entry[T]{}, 0
	h.entries = h.entries[:n]
	if i < n {
		h.sift(i, last)
	}
}

// sift moves the gap at i to where e belongs, and fills it with e.
func (h *heap[T]) sift(i int, e entry[T]) {
	all := h.entries
	fillFrom := func(j int) {
		all[i] = all[j]
		*all[i].position, i = i+1, j
	}
	for i > 0 && e.before(&all[(i-1)/2]) {
		fillFrom((i - 1) / 2)
	}
	for child := 2*i + 1; child < len(all); child = 2*i + 1 {
		if child+1 < len(all) && all[child+1].before(&all[child]) {
			child++
		}
		if !all[child].before(&e) {
			break
		}
		fillFrom(child)
	}
	all[i], *e.position = e, i+1
}
