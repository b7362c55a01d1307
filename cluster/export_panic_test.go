package cluster

import "github.com/noriahq/noria/cluster/internal/core"

// PlantNoStore plants a bug: the core panics at its next tick, with its lock held.
func (n *Node) PlantNoStore() { n.driver.Inspect(func(c *core.Core) { c.Store = nil }) }

// PlantNoReplicas plants a bug: the core panics when a peer sends it a change, with its lock held.
func (n *Node) PlantNoReplicas() { n.driver.Inspect(func(c *core.Core) { c.Replicas = nil }) }

// PlantSpawnedPanic makes a goroutine of n panic.
func (n *Node) PlantSpawnedPanic() { n.guard.Go(func() { panic("planted") }) }

// PlantPanicWithLock makes a goroutine of n panic and leave the core locked, until the returned function is called.
func (n *Node) PlantPanicWithLock() (unlock func()) {
	released := make(chan struct{})
	go n.driver.Inspect(func(*core.Core) {
		n.PlantSpawnedPanic()
		<-released
	})
	return func() { close(released) }
}
