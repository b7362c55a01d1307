package callers

import (
	"context"
)

// planReset completes the step of a reset.
func (p *planner) planReset(ctx context.Context, r rule, s *step) error {
	return refuse("resets need the search for buckets")
}

// resetKeys resets the buckets of keys.
func (s *Service) resetKeys(ctx context.Context, keys []string) error {
	for _, key := range keys {
		if err := s.config.Node.Reset(ctx, key); err != nil {
			return err
		}
	}
	return nil
}
