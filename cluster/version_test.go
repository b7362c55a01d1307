package cluster_test

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

const upgradeAdvice = "upgrade all nodes to release d8c31b6a first"

func TestJoiningOlderClusterFailsWithAdvice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, params := clustertest.Start(t).Net, ring.Params{Partitions: 32}
		seed, host := net.Host(), net.Host()
		seedTransport, err := net.Transport(seed + ":7946")
		must(t, err)
		older, err := gossip.New(gossip.Config{
			ID: "older", Bind: seed + ":7946", PeerAddr: seed + ":7947", Label: "noria", RingParams: params.String(),
			Protocol: 4, Newest: 8, Transport: seedTransport,
		})
		must(t, err)
		must(t, older.Start())
		go older.Run(t.Context()) // the join fails otherwise if it does

		transport, err := net.Transport(host + ":7946")
		must(t, err)
		n, err := cluster.New(cluster.Config{
			Name: "new", Gossip: host + ":7946", GossipTransport: transport, Seeds: []string{older.Addr()},
			Transport: clustertest.NewWires(net).Transport(host), Ring: params,
		})
		must(t, err)
		time.AfterFunc(time.Minute, func() { _ = n.Close() })
		if err := n.Run(t.Context()); !errors.Is(err, cluster.ErrMismatch) || !strings.Contains(err.Error(), upgradeAdvice) {
			t.Errorf("Run = %v, want ErrMismatch with the advice", err)
		}
	})
}

func tell(n *cluster.Node, body []byte) protocol.Response {
	reqs := []protocol.Request{{Op: protocol.OpCoreMessage, Body: body}}
	n.Handle("b", reqs)
	return reqs[0].Response
}

// 39e4be8f announces the same versions as d8c31b6a, but does not describe its copies.
func TestUndescribedCopyIsRejectedWithAdvice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		a := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
			c.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelError}))
		}}, "a").Node("a")
		for _, kind := range []core.Kind{core.Handoff, core.Merge} {
			msg := core.Message{Kind: kind, Parts: []core.Parcel{{Term: 1, Chunks: 1, Stale: kind == core.Handoff}}}
			if got := tell(a, msg.Append(nil)); got.Status != protocol.Invalid {
				t.Errorf("kind %d gets %+v, want it rejected", kind, got)
			}
		}
		if strings.Count(log.String(), upgradeAdvice) != 1 {
			t.Errorf("the log is %q, want the advice once", &log)
		}
	})
}

// d8c31b6a may briefly send the layout of state files to a member that has restarted. Only that
// request fails, and not its batch or the connection.
func TestUntaggedMessageIsRejectedAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		conn, msg := c.Node("a").PeerView().Member("b").Conn, core.Message{Kind: core.Heartbeat}
		untagged, tagged := protocol.NewRequest(), protocol.NewRequest()
		untagged.Body, tagged.Body = msg.AppendRecord(nil), msg.Append(nil)
		for _, req := range []*protocol.Request{untagged, tagged} {
			req.Op, req.Wait = protocol.OpCoreMessage, time.Second
			conn.Send(req)
		}
		for req, want := range map[*protocol.Request]protocol.ResponseStatus{untagged: protocol.Invalid, tagged: protocol.Decided} {
			if <-req.Finished(); req.Err != nil || req.Response.Status != want {
				t.Errorf("%x gets %+v, %v; want the status %d", req.Body, req.Response, req.Err, want)
			}
		}
	})
}
