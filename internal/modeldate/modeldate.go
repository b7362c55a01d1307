// Package modeldate finds the date that ends the name of a model's snapshot, so that prices and
// conditions agree on it.
package modeldate

// Trim returns name without a suffix such as -2026-03-05, -20260305 or @20260305.
func Trim[T string | []byte](name T) T {
	for _, shape := range [...]string{"-20dd-dd-dd", "-20dddddd", "@20dddddd"} {
		if at := len(name) - len(shape); at > 0 && hasShape(name[at:], shape) {
			return name[:at]
		}
	}
	return name
}

// hasShape reports whether text equals shape, in which d stands for any digit. Both have the same length.
func hasShape[T string | []byte](text T, shape string) bool {
	for i := range len(shape) {
		if c, want := text[i], shape[i]; want == 'd' && (c < '0' || c > '9') || want != 'd' && c != want {
			return false
		}
	}
	return true
}
