package settings

import (
	"context"
	"slices"
	"strings"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/discover"
)

// Seed parses a --join address or discovery URL.
func Seed(s string) (string, error) {
	if !strings.Contains(s, "://") {
		return cli.DialAddr(s)
	}
	source, err := discover.Parse(s)
	return source.String(), err
}

// Seeds returns the static --join addresses and a discovery function, which may be nil.
func (s *Settings) Seeds() (fixed []string, find func(context.Context) ([]string, error)) {
	var others []discover.Source
	for _, text := range s.Join {
		source, err := discover.Parse(text)
		if addr, ok := source.Fixed(); ok || err != nil {
			fixed = append(fixed, addr) // Seed has validated it
			continue
		}
		others = append(others, source)
	}
	if len(others) == 0 {
		return fixed, nil
	}
	return fixed, discover.New(s.dns, others...).Find
}

// SkipsRefusing reports whether DNS addresses that refuse connections count as non-members. The
// Service of noria ratelimit also lists the Envoy pods being replaced, which stop only once it is
// ready. Nodes with saved state always wait, because peers with the other buckets may be starting.
func (s *Settings) SkipsRefusing() bool {
	inFile := func(source string) bool { return strings.HasPrefix(source, "file://") }
	return s.EnvoyCompat != nil && s.State.Dir() == "" && !slices.ContainsFunc(s.Join, inFile)
}
