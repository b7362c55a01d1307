package bucket

// A Prefetcher has no effect.
//
// Deprecated: A Store does not prefetch buckets. Remove the calls.
type Prefetcher struct{}

// Prefetcher returns a Prefetcher.
//
// Deprecated: A Store does not prefetch buckets. Remove the calls.
func (s *Store) Prefetcher() Prefetcher { return Prefetcher{} }

// Add does nothing.
func (*Prefetcher) Add(int, string) {}

// Flush does nothing.
func (*Prefetcher) Flush() {}
