package settings

import (
	"errors"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/snapshot"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// saves has the settings for saving a node's buckets.
type saves struct {
	dir   string // "" for never
	Every time.Duration
	sync  string
}

// addState defines the flags of s.
func addState(in cli.Section, s *saves) {
	in.Path("state", "dir", "`DIR` in which this node alone saves its buckets, so that a stop of the whole fleet resets none (default: not saved)", &s.dir)
	in.Add("state-every", "every", "`TIME` between two snapshots, each of which shortens the journal", cli.Of(&s.Every, "duration", "10s", cli.Duration(100*time.Millisecond, time.Hour)))
	in.Add("state-sync", "sync", "`WHEN` the journal goes to the disk: second, or always, which is before each answer with the durability sync", cli.Of(&s.sync, "word", "second", cli.Choice("second", "always")))
}

// SyncsAlways reports whether answers wait for the disk.
func (s *saves) SyncsAlways() bool { return s.sync == "always" }

// Check returns an error if a node with the given role cannot save.
func (s *saves) Check(role cluster.Role) error {
	if s.dir != "" && role == cluster.RoleGateway {
		return cli.Usagef("--state is %s, and --role is gateway: a gateway holds no keys that it could save; leave one of them out", s.dir)
	}
	return nil
}

// Open returns the directory in which the node called name saves its buckets, or nil if it does not.
func (s *saves) Open(name, label string, role cluster.Role) (*snapshot.Dir, error) {
	if s.dir == "" {
		return nil, nil //nolint:nilnil // a node without one saves nothing
	}
	if err := s.Check(role); err != nil {
		return nil, err
	}
	d, err := snapshot.Open(s.dir, name, label)
	switch {
	case errors.Is(err, snapshot.ErrInUse):
		return nil, cli.Usagef("--state: %w: every node needs a directory of its own", err)
	case errors.Is(err, snapshot.ErrForeign):
		return nil, cli.Usagef("--state: %w", err)
	case errors.Is(err, snapshot.ErrVersion):
		return nil, cli.Usagef("--state: %w: start that release, or say another directory", err)
	case err != nil:
		return nil, cli.Usagef("--state: %w", err)
	}
	return d, nil
}
