package gateway

import "time"

// ShortenIntervals makes a gateway replace its connections and look up addresses at the given interval.
func ShortenIntervals(c *Config, interval time.Duration) {
	c.intervals = intervals{connectionAge: interval, resolve: interval}
}
