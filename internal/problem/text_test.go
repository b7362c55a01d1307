package problem

import "testing"

// A message has a capitalized detail, keeps the case of a field path, and does not repeat its title.
func TestMessage(t *testing.T) {
	for detail, want := range map[string]string{
		"the body is empty":          "Bad request: The body is empty",
		"bad request: key is empty":  "Bad request: key is empty",
		"checks[1].limit: bad limit": "Bad request: checks[1].limit: bad limit",
	} {
		if got := BadRequest(detail).Message(); got != want {
			t.Errorf("%q: got %q, want %q", detail, got, want)
		}
	}
}
