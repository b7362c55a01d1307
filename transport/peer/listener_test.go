package peer

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

func addMembers(tr *Transport, members int) (peers []protocol.Peer) {
	for i := range members {
		peers = append(peers, tr.Peer(ring.Member(fmt.Sprint("member-", i)), "nowhere"))
	}
	return peers
}

func TestCapacity(t *testing.T) {
	testtier.Long(t)
	for _, test := range []struct {
		name                string
		config              Config
		members, left, want int
	}{
		{name: "no member is known yet", want: 4096},
		{name: "many members, of which some have left", members: 588, left: 75, want: 4104},
		{name: "MaxConns", config: Config{MaxConns: 5}, members: 1030, want: 5},
		{name: "MaxStreams", config: Config{MaxStreams: 7}, members: 1030, want: 7},
		{name: "two per member", config: Config{MaxConns: 4, MaxStreams: 4}, members: 2, want: 8},
		{name: "five per member", config: Config{MaxConns: 10, MaxStreams: 10}, members: 2, want: 10},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := &testPair{t: t, net: newNetwork()}
				test.config.Listener = f.net.listen("b", 1<<10)
				tr := mustNew(t, test.config)
				defer tr.Close()
				serve(t, tr, "b", allowAll{})
				for _, p := range addMembers(tr, test.members)[:test.left] {
					p.Close()
				}
				for i := range test.want + 1 {
					if err := openStream(t, f.rawConn()); (err == nil) != (i < test.want) {
						t.Fatalf("stream %d: error %v, want %d served and the next rejected", i+1, err, test.want)
					}
				}
			})
		})
	}
}
