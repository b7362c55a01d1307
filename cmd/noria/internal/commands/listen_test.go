package commands

import (
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestWideProxyProtocolRangeWarns(t *testing.T) {
	testtier.Realtime(t)
	r, _ := serveNode(t, "--upstream", "http://127.0.0.1:1", "--proxy-protocol-from", "0.0.0.0/1,128.0.0.0/1")
	r.waitLine(r.err, "--proxy-protocol-from includes public addresses")
}
