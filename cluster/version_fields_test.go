package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/cluster/lease"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A fieldFilter passes a request to serve, and decides which fields get there and back.
type fieldFilter func(req *protocol.Request, serve func([]protocol.Request))

func copyFields[T any](to, from *T, names string) {
	for name := range strings.FieldsSeq(names) {
		reflect.ValueOf(to).Elem().FieldByName(name).Set(reflect.ValueOf(from).Elem().FieldByName(name))
	}
}

// withDuplicates adds what d8c31b6a sends beside the named fields, in requests and responses.
func withDuplicates(req *protocol.Request, serve func([]protocol.Request)) {
	reqs := []protocol.Request{*req}
	b := &reqs[0]
	b.Checks = slices.Clone(req.Checks)
	switch b.Op {
	case protocol.OpLend:
		b.Hold = b.Serial
		if b.Borrower != "" {
			b.Checks = append(b.Checks, protocol.Check{Partition: b.Checks[0].Partition, Request: bucket.Request{Key: b.Borrower}})
		}
	case protocol.OpSettle:
		b.Checks[0].Request.Reserve = b.Checks[0].Renew
	default:
	}
	serve(reqs)
	req.Response = b.Response
	for i := range req.Checks {
		copyFields(&req.Checks[i], &b.Checks[i], "Decision Settled")
	}
	if req.Response.MayRefund {
		req.Response.Leased = 1
	}
}

type filteredTransport struct {
	protocol.Transport
	protocol.Handler
	filter fieldFilter
}

func (f *filteredTransport) Serve(ctx context.Context, self protocol.Hello, h protocol.Handler) error {
	f.Handler = h
	return f.Transport.Serve(ctx, self, f)
}

func (f *filteredTransport) Handle(from ring.Member, reqs []protocol.Request) {
	for i := range reqs {
		f.filter(&reqs[i], func(filtered []protocol.Request) { f.Handler.Handle(from, filtered) })
	}
}

// forEachMix runs test in a bubble, with the messages of this release and with those of d8c31b6a.
func forEachMix(t *testing.T, test func(t *testing.T, configure func(*cluster.Config))) {
	for name, filter := range map[string]fieldFilter{"this release": nil, "d8c31b6a": withDuplicates} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				test(t, func(c *cluster.Config) {
					c.Ring.Partitions = 32
					if filter != nil {
						c.Transport = &filteredTransport{Transport: c.Transport, filter: filter}
					}
				})
			})
		})
	}
}

func TestOperationsWorkInMixedClusters(t *testing.T) {
	forEachMix(t, func(t *testing.T, configure func(*cluster.Config)) {
		c := clustertest.StartWith(t, clustertest.Setup{Config: configure}, "a", "b", "c")
		time.Sleep(time.Second) // for replication
		expectSeparateOrderedLeases(t, c)
		expectRenewalKeepsReservation(t, c)
		expectDenialAwaitsRefund(t, c)

		quota, key := limit(t, "quota 10"), c.KeyAt("b", "moved")
		admitted := c.Spend(key, quota, 4)
		c.Leave("b")
		admitted += c.Spend(key, quota, 4)
		c.Add("b")
		time.Sleep(time.Second)
		c.Kill("b")
		c.Settle()
		if admitted += c.Spend(key, quota, 10); admitted != 10 {
			t.Errorf("%d requests are admitted across two handoffs and a failover, want 10", admitted)
		}
	})
}

func expectSeparateOrderedLeases(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	r := lease.Renewal{Request: bucket.Request{Key: c.KeyAt("b", "leased"), Limit: limit(t, "1000/s burst 100000"), Cost: 100}}
	for _, step := range []struct {
		borrower string
		serial   uint64
		want     error
	}{{externalBorrower, 5, nil}, {externalBorrower, 4, cluster.ErrNotLent}, {externalBorrower + "!", 4, nil}, {externalBorrower, 6, nil}} {
		r.Serial = step.serial
		if _, err := c.Node("a").Lend(t.Context(), step.borrower, r); !errors.Is(err, step.want) {
			t.Errorf("renewal %d of %q: %v, want %v", step.serial, step.borrower, err, step.want)
		}
	}
}

func expectRenewalKeepsReservation(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	a, r := c.Node("a"), bucket.Request{Key: c.KeyAt("b", "reserved"), Limit: limit(t, "quota 100"), Cost: 40, ID: "call", Reserve: time.Minute}
	_, err := a.Check(t.Context(), r)
	must(t, err)
	_, err = a.Settle(t.Context(), bucket.Settlement{Key: r.Key, ID: r.ID, Renew: time.Minute})
	must(t, err)
	if got, err := a.Settle(t.Context(), bucket.Settlement{Key: r.Key, ID: r.ID, Cost: 15}); err != nil || got[0].Charged != 15 {
		t.Errorf("the settlement after a renewal gets %+v, %v, want 15 tokens charged", got, err)
	}
}

// expectDenialAwaitsRefund lets a check hold a key's last token until a late holder denies its other request.
func expectDenialAwaitsRefund(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	last := bucket.Request{Key: c.KeyAt("b", "last"), Limit: limit(t, "quota 1"), Cost: 1}
	spent := bucket.Request{Key: c.KeyAt("c", "spent"), Limit: last.Limit, Cost: 1}
	_, err := c.Node("c").Check(t.Context(), spent)
	must(t, err)
	expect := func(n *cluster.Node, want bool, reqs ...bucket.Request) func() {
		return func() {
			if ds, err := n.CheckAll(t.Context(), reqs); err != nil || ds.Allowed() != want {
				t.Errorf("a check of %d requests gets %+v, %v, want allowed: %t", len(reqs), ds, err, want)
			}
		}
	}
	var checks sync.WaitGroup
	c.Freeze("c")
	checks.Go(expect(c.Node("a"), false, last, spent))
	time.Sleep(time.Millisecond)
	checks.Go(expect(c.Node("b"), true, last))
	time.Sleep(40 * time.Millisecond)
	c.Thaw("c")
	checks.Wait()
}

// The heir reports its failed journal to the holder, and the holder to the sender, which does not retry.
func TestFailedJournalFailsFastInMixedClusters(t *testing.T) {
	forEachMix(t, func(t *testing.T, configure func(*cluster.Config)) {
		f, dirs := &budgetCluster{t: t, states: map[string]*snapshot.Dir{}}, t.TempDir()
		f.Cluster = clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
			configure(c)
			saving(t, dirs).Config(c)
			f.states[c.Name] = c.State
		}}, "a", "b")
		time.Sleep(time.Second) // for replication
		f.breakDisk("a", fullDisk)
		began := time.Now()
		d, err := f.Node("a").Check(t.Context(), bucket.Request{
			Key: f.KeyAt("b", "k"), Limit: monthly(), Cost: 1, Durability: bucket.Sync, OnLost: bucket.Deny,
		})
		if took := time.Since(began); err != nil || !d.Undecided || took > 200*time.Millisecond {
			t.Errorf("%+v, %v after %v, want it undecided immediately", d, err, took)
		}
	})
}

// An unreadableTransport rejects the responses to requests with an ID, except for refunds.
type (
	unreadableTransport struct{ protocol.Transport }
	unreadablePeer      struct{ protocol.Peer }
)

func (u unreadableTransport) Peer(id ring.Member, addr string) protocol.Peer {
	return unreadablePeer{u.Transport.Peer(id, addr)}
}

func (u unreadablePeer) Send(req *protocol.Request) {
	if len(req.Checks) == 0 || req.Checks[0].Request.ID == "" || req.Op == protocol.OpRefund {
		u.Peer.Send(req)
		return
	}
	sent := protocol.NewRequest()
	copyFields(sent, req, "Op Wait Hold Checks")
	u.Peer.Send(sent)
	<-sent.Finished()
	req.Done(fmt.Errorf("%w: %w", protocol.ErrInvalidRequest, protocol.ErrRequiredField))
}

func TestUnreadableResponseIsReportedAndRefunded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
			c.Ring.Partitions, c.Transport = 32, unreadableTransport{c.Transport}
		}}, "a", "b")
		r := bucket.Request{Key: c.KeyAt("b", "k"), Limit: limit(t, "quota 10"), Cost: 4, ID: "call", Reserve: time.Minute}
		if _, err := c.Node("a").Check(t.Context(), r); !errors.Is(err, protocol.ErrRequiredField) {
			t.Errorf("Check: %v, want ErrRequiredField", err)
		}
		time.Sleep(time.Second)
		if got := c.Spend(r.Key, r.Limit, 11); got != 10 {
			t.Errorf("%d tokens are left, want 10", got)
		}
		if _, err := c.Node("a").Settle(t.Context(), bucket.Settlement{Key: r.Key, ID: r.ID}); !errors.Is(err, protocol.ErrRequiredField) {
			t.Errorf("Settle: %v, want ErrRequiredField", err)
		}
	})
}
