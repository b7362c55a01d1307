package members

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/ring"
)

// meetLog records the seconds at which a node exchanges its state with b.
type meetLog struct {
	Gossip
	began time.Time
	at    []int
}

func (l *meetLog) second() int { return int(time.Since(l.began) / time.Second) }

func (*meetLog) Members() []gossip.Member {
	return []gossip.Member{{ID: "b", Gossip: "b:1"}, {ID: "c", Gossip: "c:1"}}
}

func (l *meetLog) Meet(_ context.Context, addr string) error {
	if addr == "b:1" {
		l.at = append(l.at, l.second())
	}
	return nil
}

func TestViewSyncRepairsOnlyLastingDifferences(t *testing.T) {
	b, c := []ring.Member{"b"}, []ring.Member{"c"}
	for name, tc := range map[string]struct {
		divergent func(second int) (uint64, []ring.Member)
		want      []int
	}{
		"equal views":             {func(int) (uint64, []ring.Member) { return 1, nil }, nil},
		"changing view":           {func(s int) (uint64, []ring.Member) { return uint64(s), b }, nil},
		"another holder per tick": {func(s int) (uint64, []ring.Member) { return 1, [][]ring.Member{b, c}[s%2] }, nil},
		"lasting difference":      {func(int) (uint64, []ring.Member) { return 1, b }, []int{2, 3, 5, 9, 17, 32, 47}},
		"new view ends backoff": {
			func(s int) (uint64, []ring.Member) { return uint64(1 + s/45), b }, []int{2, 3, 5, 9, 17, 32, 46, 47, 49},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 50500*time.Millisecond)
				defer cancel()
				log := &meetLog{began: time.Now()}
				ViewSync{
					Gossip: log,
					Divergent: func() (uint64, []ring.Member) {
						view, holders := tc.divergent(log.second())
						return view, append([]ring.Member(nil), holders...)
					},
					NextTick: func() <-chan struct{} {
						fired := make(chan struct{})
						time.AfterFunc(time.Second, func() { close(fired) })
						return fired
					},
				}.Run(ctx)
				if diff := cmp.Diff(tc.want, log.at); diff != "" {
					t.Errorf("seconds of the push-pulls (-want +got):\n%s", diff)
				}
			})
		})
	}
}
