package commands

import (
	"context"
	"slices"
	"strings"

	"github.com/noriahq/noria/cluster/discover"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// seed parses a value of --join: an address, or the URL of a source of addresses.
func seed(s string) (string, error) {
	if !strings.Contains(s, "://") {
		return cli.Remote(s)
	}
	source, err := discover.Parse(s)
	return source.String(), err
}

// seeds returns the fixed addresses of --join, and a function that finds the others. The function is nil if there are
// no others.
func (s *settings) seeds() (fixed []string, find func(context.Context) ([]string, error)) {
	var others []discover.Source
	for _, text := range s.join {
		source, err := discover.Parse(text)
		if addr, ok := source.Fixed(); ok || err != nil {
			fixed = append(fixed, addr) // seed has parsed it, so there is no error
			continue
		}
		others = append(others, source)
	}
	if len(others) == 0 {
		return fixed, nil
	}
	return fixed, discover.New(s.dns, others...).Find
}

// skipsRefusing reports whether an address from DNS that refuses connections counts as no member. The Service by which
// stand-ins find each other also lists the pods that they replace, and those stop only after a stand-in is ready. A node
// with saved buckets waits in any case, because the nodes that have the other buckets may be about to start.
func (s *settings) skipsRefusing() bool {
	inFile := func(source string) bool { return strings.HasPrefix(source, "file://") }
	return s.standIn != nil && s.saves.dir == "" && !slices.ContainsFunc(s.join, inFile)
}
