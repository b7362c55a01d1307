package retry

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// Items are sent in order and within the bounds. Failed ones are retried with backoff, and stay
// visible until they succeed.
func TestQueue(t *testing.T) {
	for expected, c := range map[string]Config[int]{
		"0s[1 2] 2s[3 1] 5s[2 3] 6s[1] ": {},
		"0s[2 3] 2s[4 2] 5s[3 4] 6s[2] ": {DropOldest: true},
		"0s[1 3] 2s[1 3] 5s[1 3] ":       {Expired: func(i *int) bool { return *i == 2 }},
	} {
		synctest.Test(t, func(t *testing.T) {
			c.Capacity, c.Batch, c.MinPause, c.MaxPause = 3, 2, time.Second, 3*time.Second
			q, began, got := New(c), time.Now(), ""
			if !q.Add(1) || !q.Add(2) || !q.Add(3) || q.Add(4) || q.Len() != 3 {
				t.Error("expected room for exactly 3 items")
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			q.Run(ctx, func(_ context.Context, batch []int) []int {
				if !q.Contains(func(i *int) bool { return *i == batch[0] }) {
					t.Errorf("item %d is invisible while it is sent", batch[0])
				}
				got += fmt.Sprintf("%v%v ", time.Since(began), batch)
				if time.Since(began) < 5*time.Second {
					return batch
				}
				return nil
			})
			if got != expected || q.Contains(func(*int) bool { return true }) {
				t.Errorf("sent %q, expected %q and an empty queue", got, expected)
			}
		})
	}
}
