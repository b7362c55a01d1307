package core

// A sparse is an optional value, for state that most partitions lack most of the time. It takes no
// memory between clear and the next edit, and the zero value is cleared.
//
// get returns a copy, so the compiler rejects a change that does not go through edit.
type sparse[T any] struct{ value *T }

func (s sparse[T]) get() (value T) {
	if s.value != nil {
		value = *s.value
	}
	return value
}

// edit returns the value to change, which stays current until clear.
func (s *sparse[T]) edit() *T {
	if s.value == nil {
		s.value = new(T)
	}
	return s.value
}

// update applies change only if a value is allocated, so change must leave the zero value as it is.
func (s sparse[T]) update(change func(*T)) {
	if s.value != nil {
		change(s.value)
	}
}

func (s *sparse[T]) set(value T) { *s.edit() = value }

func (s *sparse[T]) clear() { s.value = nil }
