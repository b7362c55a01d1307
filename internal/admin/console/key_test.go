package console

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
)

// The inspector marks exactly the keys whose spend is missing.
func TestInspectorMarksUnknownSpend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dirs, runs := t.TempDir(), 0
		nodes := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
			runs++ // each run has a new disk
			c.StateDir, c.Ring.Partitions = filepath.Join(dirs, fmt.Sprint(runs)), 128
		}}, "a", "b", "c")
		c, err := New(Config{Node: nodes.Node("a"), Admin: func(*http.Request) bool { return true }})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		const keys = 12
		spend := func(l bucket.Limit) {
			for i := range keys {
				nodes.Spend(fmt.Sprint("k", i), l, 1)
			}
		}
		count := func() (unknown, withBucket int) {
			for i := range keys {
				a := inspect(t, c, fmt.Sprint("k", i))
				if a.SpendingUnknown {
					unknown++
				}
				if a.Members[a.Place.Holder].Bucket != nil {
					withBucket++
				}
			}
			return unknown, withBucket
		}
		time.Sleep(time.Second) // for replication
		spend(bucket.Limit{Burst: 500})
		time.Sleep(time.Second)
		if unknown, _ := count(); unknown > 0 {
			t.Errorf("%d keys are unknown in a healthy cluster", unknown)
		}
		nodes.Kill("b")
		nodes.Kill("c")
		time.Sleep(time.Minute)
		if unknown, _ := count(); unknown != keys {
			t.Errorf("%d of %d keys are unknown without a quorum, want all", unknown, keys)
		}
		nodes.Add("b", "c")
		time.Sleep(time.Minute)
		if unknown, withBucket := count(); unknown == 0 || unknown != keys-withBucket {
			t.Errorf("%d of %d keys are unknown, but %d have lost their bucket", unknown, keys, keys-withBucket)
		}
		spend(bucket.Limit{Tokens: 1, Per: time.Minute, Burst: 1})
		if unknown, _ := count(); unknown > 0 {
			t.Errorf("%d keys are unknown under a rate, which recovers from a loss", unknown)
		}
	})
}

func inspect(t *testing.T, c *Console, key string) (a keyResponse) {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/console/key", strings.NewReader(`{"key":"`+key+`"}`))
	r.Header.Set("Content-Type", "application/json")
	w := httptest.NewRecorder()
	c.ServeHTTP(w, r)
	if err := json.Unmarshal(w.Body.Bytes(), &a); err != nil || w.Code != http.StatusOK {
		t.Fatalf("%s: %d %s, %v", key, w.Code, w.Body, err)
	}
	return a
}
