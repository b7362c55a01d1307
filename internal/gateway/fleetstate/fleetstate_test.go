package fleetstate

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/ratelog"
)

// Gateways share state by storing it in the limiter. A note is a short-lived record encoded in a
// reservation's cost: here, an MCP call's round trip number and upstream. A generation is a fixed
// 15-day period.

// Keys, values and lifetimes are those that other releases read.
func TestStoredFormat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := clustertest.Start(t, "a").Node("a")
		n := NewNote(NoteKind{Name: "pass", Lifetime: time.Minute, IsSingleUse: true}, "tools", nil, "call").Numbered(7)
		NewNotes(node, ratelog.New(slog.Default())).Write(t.Context(), n, NoteValue{Round: 3, Upstream: 5})
		got, err := node.Settle(t.Context(), bucket.Settlement{Key: "noria/mcp/pass/2", ID: "FBVdsnrEu5ElSkwZmklzMDoT7"})
		if err != nil || got[0].Reserved != 1<<19|3<<15|5 {
			t.Errorf("a note's reservation: %+v, error %v, expected round 3 and upstream 5 in its cost", got, err)
		}
		if got, expected := Key("file", "f"), "noria/object/a1XBkkvLf0ERi0a6CvTkDQ/"; got != expected {
			t.Errorf("key %s, expected %s", got, expected)
		}
		r := requestFor("key", time.Now().UnixNano()/int64(generation), 10, 1)
		if ds, err := node.CheckAll(t.Context(), []bucket.Request{r}); err != nil || ds[0].ResetAfter < generation ||
			ds[0].ResetAfter > 2*generation {
			t.Errorf("a counter's bucket: %+v, error %v, expected it refilled in 15 to 30 days", ds, err)
		}
	})
}
