package client_test

import (
	"log/slog"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/transport/client"
)

func TestLinksNoMemberlist(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", ".").Output()
	if err != nil || strings.Contains(string(out), "hashicorp/") {
		t.Errorf("go list -deps: %v\n%s", err, out)
	}
}

func TestWarnsOnceIfLimitsShareKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		c, err := client.New(client.Config{
			Targets: []string{"a:1"}, Logger: slog.New(slog.NewTextHandler(&log, nil)),
			DialOptions: []grpc.DialOption{grpc.WithContextDialer(newFakeCluster(t, "a:1").dial)},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		for want, keys := range [][2]string{{limiter.Key("request", "ann"), limiter.Key("login", "ann")}, {"ann", "ann"}} {
			for range 10 {
				_, err1 := c.Check(t.Context(), bucket.Request{Key: keys[0], Limit: limit(t, "100/s"), Cost: 1})
				_, err2 := c.CheckAll(t.Context(), []bucket.Request{{Key: keys[1], Limit: limit(t, "5/h"), Cost: 1}})
				if err1 != nil || err2 != nil {
					t.Fatal(err1, err2)
				}
			}
			if got := strings.Count(log.String(), "two limits share one key"); got != want {
				t.Errorf("keys %q: %d warnings, want %d", keys, got, want)
			}
		}
	})
}
