package peer

import "github.com/noriahq/noria/bucket"

// Protocol version 8 has no wire field for Decision.Undecided. It sends a denial from the source
// FromDegraded without the degraded flag. The encodings that all transports share are in
// cluster/internal/version8.

func version8Degraded(d *bucket.Decision) bool { return d.Degraded && !d.Undecided }

func version8Undecided(d *bucket.Decision) bool {
	return d.Source == bucket.FromDegraded && !d.Degraded && !d.Allowed
}
