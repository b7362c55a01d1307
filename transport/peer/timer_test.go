package peer

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
)

// The alarm expires pending peer requests, using one timer for all of them.

func TestAlarmStopsWhenIdle(t *testing.T) {
	for name, c := range map[string]struct {
		interrupt func(*testPair)
		want      error
	}{
		"answered":    {func(*testPair) {}, nil},
		"peer closed": {func(f *testPair) { f.peer.Close() }, protocol.ErrPeerLost},
		"stream lost": {func(f *testPair) { go f.b.Close() }, protocol.ErrPeerLost},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, _ := newSlowPair(t, checkInterval/2)
				isSet := func() bool {
					synctest.Wait()
					f.a.alarm.timerMu.Lock()
					defer f.a.alarm.timerMu.Unlock()
					return f.a.alarm.wake != never
				}
				req := extendableRequest()
				f.peer.Send(req)
				if !isSet() {
					t.Error("the timer is stopped while a request waits")
				}
				c.interrupt(f)
				<-req.Finished()
				if set := isSet(); set || !errors.Is(req.Err, c.want) {
					t.Errorf("timer set = %t after a request that ended with %v, want false and %v", set, req.Err, c.want)
				}
				time.Sleep(checkInterval) // lets the peer's handler return
			})
		})
	}
}
