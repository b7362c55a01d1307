package strict

import (
	"errors"
	"fmt"
	"math"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket/nearest"
)

// Text accepts any text that is not empty.
func Text(s string) (string, error) {
	if s == "" {
		return "", errors.New("must not be empty")
	}
	return s, nil
}

// Whole returns a parser for integers in the given range, bounds included.
func Whole[T int | int64](least, most T) func(string) (T, error) {
	return func(s string) (T, error) {
		n, err := strconv.ParseInt(strings.ReplaceAll(s, "_", ""), 10, 64)
		if err == nil && n >= int64(least) && n <= int64(most) {
			return T(n), nil
		}
		if int64(most) == math.MaxInt {
			return 0, fmt.Errorf("expected a whole number of at least %d", least)
		}
		return 0, fmt.Errorf("expected a whole number from %d to %d", least, most)
	}
}

// Duration returns a parser for durations in the given range, bounds included.
func Duration(least, most time.Duration) func(string) (time.Duration, error) {
	return func(s string) (time.Duration, error) {
		d, err := time.ParseDuration(s)
		if err != nil || d < least || d > most {
			return 0, fmt.Errorf("expected a duration from %s to %s, such as 50ms or 10s", Short(least), Short(most))
		}
		return d, nil
	}
}

// Short formats d without trailing zero minutes and seconds.
func Short(d time.Duration) string {
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

// YesNo parses true or false.
func YesNo(s string) (bool, error) {
	b, err := strconv.ParseBool(s)
	if err != nil {
		return false, errors.New("expected true or false")
	}
	return b, nil
}

// Choice returns a parser that accepts one of the words in known, which must have at least two.
func Choice(known ...string) func(string) (string, error) {
	return func(s string) (string, error) {
		for _, k := range known {
			if strings.EqualFold(s, k) {
				return k, nil
			}
		}
		last := len(known) - 1
		return "", fmt.Errorf("expected %s or %s%s", strings.Join(known[:last], ", "), known[last], DidYouMean(s, known, "%q"))
	}
}

// URL parses the URL of a server.
func URL(s string) (*url.URL, error) {
	u, err := url.Parse(s)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		return nil, errors.New("expected http:// or https:// and a host, such as http://127.0.0.1:9000")
	}
	return u, nil
}

// DidYouMean returns ", did you mean X?" if word resembles a known word X, or "". quote is X's format string.
func DidYouMean(word string, known []string, quote string) string {
	near := nearest.To(word, known, 3)
	if near == "" {
		return ""
	}
	return fmt.Sprintf(", did you mean "+quote+"?", near)
}
