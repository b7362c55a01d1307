package httpstatus

import (
	"errors"
	"strings"
	"testing"
)

func TestSet(t *testing.T) {
	s, err := Parse("599", "401", "2XX", "204", "100")
	if want := "100, 2xx, 401, 599"; err != nil || s.String() != want {
		t.Fatalf("got %q, %v; want %q", s, err, want)
	}
	for status := -1; status < 1000; status++ {
		if want := status/100 == 2 || status == 100 || status == 401 || status == 599; s.Has(status) != want {
			t.Errorf("Has(%d) is %t", status, !want)
		}
	}
	if other, _ := Parse("4xx", "200"); s.Intersect(other).String() != "200, 401" {
		t.Errorf("the intersection with %s is %s", other, s.Intersect(other))
	}
}

func TestInvalid(t *testing.T) {
	for _, item := range []string{"", "xx", "0xx", "6xx", "40x", "20xx", "099", "600", "+401", "0401", "400-499", "401,403"} {
		if s, err := Parse("200", item); !errors.Is(err, ErrInvalid) || !s.IsZero() {
			t.Errorf("%q: got %q, %v", item, s, err)
		}
	}
}

// A set that Parse accepts survives String.
func FuzzParse(f *testing.F) {
	f.Add("401, 2xx, 5XX")
	f.Fuzz(func(t *testing.T, text string) {
		if s, err := Parse(strings.Split(text, ", ")...); err == nil {
			if again, err := Parse(strings.Split(s.String(), ", ")...); again != s {
				t.Errorf("%q is %q, and then %q, %v", text, s, again, err)
			}
		}
	})
}
