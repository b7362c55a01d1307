package fleetstate

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/clustertest"
)

// A Register is a number that gateways share, and that expires after two fixed periods
// (generations). The payer is the key whose quota of new registers a write uses.

func TestRegister(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, now := clustertest.Start(t, "a").Node("a"), time.Now()
		expect := func(step, key string, value int64) Register {
			t.Helper()
			r, ok := ReadRegister(t.Context(), node, now, key)
			if !ok || r.Value != value || r.IsKnown != (value > 0) {
				t.Fatalf("%s: read %+v, %t; expected %d", step, r, ok, value)
			}
			return r
		}
		write := func(r Register, value int64) { r.Write(t.Context(), node, value, "payer", 1) }
		write(expect("new", "a", 0), 1<<RegisterBits-1)
		r := expect("largest value", "a", 1<<RegisterBits-1)
		write(r, 7)
		write(r, 900)
		r = expect("concurrent writes", "a", 7)
		write(expect("new", "b", 0), 5)
		expect("beyond the payer's bound", "b", 0)
		r.stored += 12345
		write(r, 50_000)
		write(expect("write after a lost one", "a", 0), 8)
		now = now.Add(hintGeneration)
		expect("next generation", "a", 8)
		now = now.Add(hintGeneration)
		expect("expired", "a", 0)
	})
}
