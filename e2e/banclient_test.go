package e2e

import (
	"errors"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/e2e/harness"
	"github.com/noriahq/noria/transport/client"
)

// A client's bans, outcomes and blocks work at a current node, and fail with their reason at an older one.
func TestClientBansAtOlderNode(t *testing.T) {
	testtier.Long(t)
	expect := func(name, binary string, want error) {
		fleet := harness.Start(t, 1, harness.Options{Binary: binary})
		c, err := client.New(client.Config{Targets: []string{fleet.Node("a").Addr.GRPC}})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		for _, text := range []string{"5/h", "5/h ban 1h", "sliding 5 per 1h", "quota 5 per day in Europe/Berlin ban 1h to 1d"} {
			l, _ := limiter.New(limiter.Config{Cluster: c, Name: text, Limit: bucket.MustParseLimit(text)})
			d, err := l.TryAndClear(t.Context(), t.Name()+name, func() bool { return false })
			if !errors.Is(err, want) || d.Allowed != (want == nil || text == "5/h") {
				t.Errorf("%s at %s: TryAndClear = %+v, %v; want %v", text, name, d, err, want)
			}
			if err := l.Block(t.Context(), "k", time.Second); !errors.Is(err, want) {
				t.Errorf("%s at %s: Block = %v, want %v", text, name, err, want)
			}
		}
	}
	expect("current", harness.Build(t), nil)
	expect("older", binaryOf(t, unsupportedRelease), cluster.ErrOlderMembers)
}
