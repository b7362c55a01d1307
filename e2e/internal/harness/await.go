package harness

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/chaos/launch"
)

// AwaitLedger waits until the nodes have the same ledger (replicated overrides and API keys). A
// change waits only a second for each member, which a busy machine can miss.
func AwaitLedger(t testing.TB, nodes ...*Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Hang)
	defer cancel()
	err := launch.Poll(ctx, 20*time.Millisecond, func() error {
		digests := map[string]string{}
		for _, n := range nodes {
			s, err := n.Status(ctx)
			if err != nil {
				return err
			}
			digests[s.Ledger.Digest] = n.Name
		}
		if len(digests) > 1 {
			return fmt.Errorf("the ledgers differ: %v", digests)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// AvoidMidnight waits for the next day in UTC if that begins within three minutes. It is for tests
// that spend a daily or monthly quota.
func AvoidMidnight() {
	const day = 24 * time.Hour
	if left := time.Until(time.Now().Truncate(day).Add(day)); left < 3*time.Minute {
		time.Sleep(left)
	}
}
