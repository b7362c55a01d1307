package noria_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/transport/noria/noriatest"
)

// Allow takes no turn after its deadline, with a node or without one.
func TestAllowTakesNoLateTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := noriatest.Start(t)
		l := f.NamedLimiter("pace", "1/s burst 1 queue 50")
		check := func(state string) {
			l.Allow(t.Context(), "k")
			began := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), 800*time.Millisecond)
			defer cancel()
			if l.Allow(ctx, "k") || time.Since(began) > 0 {
				t.Errorf("%s: Allow with a short deadline was not rejected immediately", state)
			}
			if !l.Allow(t.Context(), "k") || time.Since(began) != time.Second {
				t.Errorf("%s: the next Allow returned after %v, want true after 1s", state, time.Since(began))
			}
		}
		check("running")
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
		check("closed")
	})
}
