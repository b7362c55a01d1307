package cluster_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
)

func TestBusyServiceIsWarnedAndStaysReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) { c.Embedded = true }}, "a").Node("a")
		n.PlantRunQueueDelay(time.Second)
		if s := n.Status(); !s.Ready || s.Impaired != "" || !strings.Contains(strings.Join(s.Warnings, ""), "the service's goroutines") {
			t.Errorf("while busy: %+v", s)
		}
		if got := n.Stats().RunQueueDelay; got != time.Second {
			t.Errorf("while busy, the delay is %v, want 1s", got)
		}
		time.Sleep(7 * time.Second)
		if s, delay := n.Status(), n.Stats().RunQueueDelay; len(s.Warnings) > 0 || delay != 0 {
			t.Errorf("when idle again, the delay is %v, with the warnings %q", delay, s.Warnings)
		}
	})
}
