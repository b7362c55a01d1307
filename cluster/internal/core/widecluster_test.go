package core

import (
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// widePartitions is the default number of partitions.
const widePartitions = 1 << 14

// A wideCluster runs cores with as many partitions as a real cluster, on a perfect network.
type wideCluster struct {
	t          testing.TB
	partitions int
	now        bucket.Instant
	cores      []*Core
	decoder    Decoder
}

func newWideCluster(t testing.TB, partitions int, ids ...ring.Member) *wideCluster {
	t.Helper()
	wc := &wideCluster{t: t, partitions: partitions, now: 1}
	for _, id := range ids {
		config := Config{Self: id, Boot: 1, MayBootstrap: true, Encodes: true, Partitions: partitions}
		for _, buckets := range []**store.Store{&config.Store, &config.Replicas} {
			var err error
			if *buckets, err = store.New(store.Config{Partitions: partitions}); err != nil {
				t.Fatal(err)
			}
		}
		c, err := New(config)
		if err != nil {
			t.Fatal(err)
		}
		wc.cores = append(wc.cores, c)
	}
	for i, v := range wc.views() {
		wc.cores[i].View(wc.now, v)
	}
	wc.settle()
	return wc
}

// views returns each core's view of all cores.
func (wc *wideCluster) views() []View {
	tableWithout := func(self *Core) *ring.Table {
		var ids []ring.Member
		for _, c := range wc.cores {
			if c != self {
				ids = append(ids, c.Self)
			}
		}
		builder, err := ring.NewBuilder(ring.Params{Partitions: wc.partitions})
		if err != nil {
			wc.t.Fatal(err)
		}
		table, err := builder.Table(ids)
		if err != nil {
			wc.t.Fatal(err)
		}
		return table
	}
	v := View{Table: tableWithout(nil)}
	for _, c := range wc.cores {
		v.Members = append(v.Members, Member{ID: c.Self, Boot: 1})
	}
	var all []View
	for _, c := range wc.cores {
		if len(wc.cores) > 1 {
			v.Heirs = tableWithout(c)
		}
		all = append(all, v)
	}
	return all
}

// settle finishes claims, handoffs and replicas.
func (wc *wideCluster) settle() {
	for range 200 {
		wc.tick(wc.cores[0].Config.Tick)
	}
}

// tick advances the clock by d, and returns the size of all messages and replies.
func (wc *wideCluster) tick(d time.Duration) (bytes int) {
	wc.now += bucket.Instant(d)
	for _, c := range wc.cores {
		c.Tick(wc.now)
	}
	for _, from := range wc.cores {
		for _, o := range from.Outbox() {
			bytes += wc.deliver(from, o)
		}
	}
	return bytes
}

func (wc *wideCluster) deliver(from *Core, o Envelope) (bytes int) {
	to := slices.IndexFunc(wc.cores, func(c *Core) bool { return c.Self == o.To })
	wire := o.Msg.Append(nil)
	msg, err := wc.decoder.ReadMessage(wire)
	if err != nil {
		wc.t.Fatal(err)
	}
	back := wc.cores[to].Receive(wc.now, from.Self, msg).Append(nil)
	r, err := ReadReply(back)
	if err != nil {
		wc.t.Fatal(err)
	}
	from.Done(wc.now, o, r)
	return len(wire) + len(back)
}

// crashLast ends the last core, and returns the survivors' next views and its run.
func (wc *wideCluster) crashLast() ([]View, Incarnation) {
	lost := wc.cores[len(wc.cores)-1]
	wc.cores = wc.cores[:len(wc.cores)-1]
	return wc.views(), Incarnation{ID: lost.Self, Boot: lost.Boot}
}

// onExit gives each core its view, together with the evidence of an exit.
func (wc *wideCluster) onExit(views []View, lost Incarnation) {
	for i, c := range wc.cores {
		c.View(wc.now, views[i])
		c.MarkExited(wc.now, lost)
	}
}

func (wc *wideCluster) held() (count int) {
	for _, c := range wc.cores {
		count += c.Held()
	}
	return count
}
