package gossip_test

import (
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/noriahq/noria/cluster/cost"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

type trafficCounters struct{ packets, bytes, streams, streamed atomic.Int64 }

type countingTransport struct {
	memberlist.NodeAwareTransport
	*trafficCounters
}

// WriteToAddress implements memberlist.NodeAwareTransport.
func (c countingTransport) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	c.packets.Add(1)
	c.bytes.Add(int64(len(b)))
	return c.NodeAwareTransport.WriteToAddress(b, to)
}

// DialAddressTimeout implements memberlist.NodeAwareTransport.
func (c countingTransport) DialAddressTimeout(to memberlist.Address, wait time.Duration) (net.Conn, error) {
	c.streams.Add(1)
	conn, err := c.NodeAwareTransport.DialAddressTimeout(to, wait)
	return countedConn{conn, c.trafficCounters}, err
}

type countedConn struct {
	net.Conn
	*trafficCounters
}

// Read implements net.Conn.
func (c countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.streamed.Add(int64(n))
	return n, err
}

// Write implements net.Conn.
func (c countedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.streamed.Add(int64(n))
	return n, err
}

func TestCostModelPredictsIdleTraffic(t *testing.T) {
	testtier.Long(t)
	testtier.SkipUnderRace(t)
	for _, size := range []int{3, 10, 30} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, all := newTestCluster(t), &trafficCounters{}
				nodes := f.startCluster(size, func(c *gossip.Config) { c.Transport = countingTransport{c.Transport, all} })
				time.Sleep(time.Minute)
				packets, bytes, streams, streamed := all.packets.Load(), all.bytes.Load(), all.streams.Load(), all.streamed.Load()
				const long = 5 * time.Minute
				time.Sleep(long)
				name := len(fmt.Sprintf("n00/%d", time.Now().UnixNano()))
				m := cost.Fleet{Holders: len(nodes), NameLen: name}
				each := float64(size) * long.Seconds()
				for what, v := range map[string][2]float64{
					"packets":           {float64(all.packets.Load() - packets), m.Packets()},
					"bytes of packets":  {float64(all.bytes.Load() - bytes), m.PacketBytes()},
					"exchanges":         {float64(all.streams.Load() - streams), m.Exchanges()},
					"bytes of exchange": {float64(all.streamed.Load() - streamed), m.ExchangeBytes()},
				} {
					if err := cost.Near(what+" per node per second", v[0]/each, v[1]); err != nil {
						t.Error(err)
					}
				}
			})
		})
	}
}
