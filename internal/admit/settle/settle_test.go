package settle

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/ratelog"
)

// A partitionedLimiter reaches only the holder of the key "near" until it heals.
type partitionedLimiter struct {
	heals time.Time
}

func (l partitionedLimiter) Settle(_ context.Context, all ...bucket.Settlement) (answers []bucket.Settled, err error) {
	for _, s := range all {
		isReached := s.Key == "near" || time.Now().After(l.heals)
		answers = append(answers, bucket.Settled{Known: isReached})
		if !isReached {
			err = errors.New("the holder cannot be reached")
		}
	}
	return answers, err
}

// The Settler retries a settlement for as long as its holder would accept it, and no longer.
func TestRetriesThroughGrace(t *testing.T) {
	for _, tt := range []struct {
		limit   string
		outage  time.Duration
		givenUp uint64
	}{{"quota 100", 10 * time.Minute, 0}, {"quota 100", 11 * time.Minute, 1}, {"concurrency 5", time.Minute, 1}} {
		synctest.Test(t, func(t *testing.T) {
			k := New(partitionedLimiter{heals: time.Now().Add(tt.outage)}.Settle, ratelog.New(slog.New(slog.DiscardHandler)))
			for _, key := range []string{"near", "far"} {
				r := bucket.Request{Key: key, ID: "id", Limit: bucket.MustParseLimit(tt.limit), Reserve: 20 * time.Second}
				k.Settle(Charge{Reservation: k.KeepAlive(r, false), Cost: 1})
			}
			ctx, cancel := context.WithTimeout(t.Context(), tt.outage+time.Second)
			defer cancel()
			k.Run(ctx)
			if got := k.Stats(); got.Given != tt.givenUp || got.Unsettled != 0 {
				t.Errorf("%s, outage of %v: %+v, expected %d given up and none unsettled", tt.limit, tt.outage, got, tt.givenUp)
			}
		})
	}
}
