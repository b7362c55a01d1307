package gossip_test

import (
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
)

// sidecar replaces n with a proxy that closes each connection after the given time.
func (f *testCluster) sidecar(n *node, closeAfter time.Duration) {
	f.kill(n)
	l, err := f.net.Listen(n.Addr())
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { l.Close() })
	serve := func(c net.Conn) {
		defer c.Close()
		c.SetDeadline(time.Now().Add(closeAfter))
		io.Copy(io.Discard, c)
	}
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go serve(c)
		}
	}()
}

// Only an address that keeps a connection open is silent, and a node that responds late is found.
func TestSilentAddress(t *testing.T) {
	type outcome struct{ accepts, responds, isSilent bool }
	for name, tc := range map[string]struct {
		fault    func(*testCluster, *node)
		expected outcome
	}{
		"healthy":  {func(*testCluster, *node) {}, outcome{accepts: true, responds: true}},
		"slow":     {func(f *testCluster, n *node) { f.net.SetDelay(n.host, 2500*time.Millisecond) }, outcome{accepts: true, responds: true}},
		"paused":   {func(f *testCluster, n *node) { f.net.Freeze(n.host) }, outcome{accepts: true, isSilent: true}},
		"killed":   {(*testCluster).kill, outcome{}},
		"vanished": {func(f *testCluster, n *node) { f.net.Vanish(n.host) }, outcome{}},

		"killed behind a sidecar":   {func(f *testCluster, n *node) { f.sidecar(n, 0) }, outcome{accepts: true}},
		"vanished behind a sidecar": {func(f *testCluster, n *node) { f.sidecar(n, 10*time.Second) }, outcome{accepts: true}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newTestCluster(t)
				a, b := f.start("a", ""), f.start("b", "")
				f.awaitMembers([]*node{b}, b)
				tc.fault(f, b)
				var got outcome
				id, _, err := a.Identify(t.Context(), b.Addr(), func() { got.accepts = true })
				got.responds, got.isSilent = id == "b", errors.Is(err, gossip.ErrSilent)
				if got != tc.expected || len(a.Members()) > 1 {
					t.Errorf("Identify: %+v (%v) with the members %v, expected %+v without a join", got, err, names(a.Members()), tc.expected)
				}
				if err := a.Meet(t.Context(), b.Addr()); (err == nil) != got.responds || errors.Is(err, gossip.ErrSilent) != got.isSilent {
					t.Errorf("Meet = %v, expected %+v", err, tc.expected)
				}
			})
		})
	}
}

// A process that resumes may close the connection, because its own timeout has passed.
func TestResumedNodeIsIdentified(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		a, b := f.start("a", ""), f.start("b", "")
		f.net.Freeze(b.host)
		time.AfterFunc(8*time.Second, func() { f.net.Thaw(b.host) })
		if id, _, err := a.Identify(t.Context(), b.Addr(), func() {}); id != "b" {
			t.Errorf("Identify = %q, %v, expected b", id, err)
		}
	})
}
