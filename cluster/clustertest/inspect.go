package clustertest

import (
	"reflect"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/ring"
)

// An Inspector reads a node's core for a checker. The node's API would wake an idle core, and shows
// neither loss marks nor the contents of replicas.
type Inspector struct{ driver *driver.Driver }

// Inspect returns the Inspector of n.
func Inspect(n *cluster.Node) Inspector {
	field := reflect.ValueOf(n).Elem().FieldByName("driver")
	return Inspector{reflect.NewAt(field.Type().Elem(), field.UnsafePointer()).Interface().(*driver.Driver)}
}

// A Core is a node's core at one instant.
type Core struct {
	*core.Core

	Now bucket.Instant
}

// Read calls do under the core's lock.
func (i Inspector) Read(do func(Core)) {
	i.driver.Inspect(func(c *core.Core) { do(Core{c, bucket.Instant(time.Since(c.Epoch))}) })
}

// ViewHash returns the hash of the node's membership view.
func (i Inspector) ViewHash() uint64 {
	view, _ := i.driver.Divergent()
	return view
}

// Term returns the term of p's holder.
func (c Core) Term(p ring.Partition) uint64 {
	_, term := c.Holder(p)
	return uint64(term)
}

// Heartbeat returns a typical heartbeat and its reply, encoded as the bodies of peer messages.
func Heartbeat() (request, reply []byte) {
	const boot, epoch = 1_700_000_000_000_000_000, 1<<63 + 12345
	return (&core.Message{Kind: core.Heartbeat, Boot: boot, Epoch: epoch}).Append(nil),
		(&core.Reply{Known: true, Boot: boot, Epoch: epoch, Founded: true}).Append(nil)
}
