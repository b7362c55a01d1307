package cluster

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Each case scripts how node b responds to a forwarded request (a Request).

// Extra retries could charge a request twice.
func TestCheckEachRetriesLikeCheck(t *testing.T) {
	for name, first := range map[string]func(req *protocol.Request) error{
		"not the holder": func(req *protocol.Request) error {
			req.Response = protocol.Response{Status: protocol.NotHolder, Holder: "c", Term: 9}
			return nil
		},
		"invalid": func(req *protocol.Request) error {
			req.Response = protocol.Response{Status: protocol.Invalid, Reason: "so"}
			return nil
		},
		"broken stream": func(*protocol.Request) error { return protocol.ErrPeerLost },
		"silence":       func(*protocol.Request) error { return protocol.ErrPeerSilent },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				run := func(check func(n *Node, r bucket.Request) (bucket.Decision, error)) string {
					n, s, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error {
						if to == "b" {
							return first(req)
						}
						return respondAllowed(req, to)
					})
					d, err := check(n, r)
					return fmt.Sprintf("%+v, %v after asking %v", d, err, slices.Compact(slices.Clone(s.recipients)))
				}
				want := run(func(n *Node, r bucket.Request) (bucket.Decision, error) { return n.Check(t.Context(), r) })
				got := run(func(n *Node, r bucket.Request) (bucket.Decision, error) {
					c := &SingleCheck{Request: r}
					n.CheckEach(t.Context(), []*SingleCheck{c})
					return c.Decision, c.Err
				})
				if got != want {
					t.Errorf("CheckEach: %s\nCheck: %s", got, want)
				}
			})
		})
	}
}
