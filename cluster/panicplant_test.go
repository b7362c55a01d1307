package cluster

// PlantNoStore plants a bug: the core panics at its next tick, with its lock held.
func (n *Node) PlantNoStore() {
	n.coreMu.Lock()
	defer n.coreMu.Unlock()
	n.core.Store = nil
}

// PlantNoReplicas plants a bug: the core panics when a peer sends it a change, with its lock held.
func (n *Node) PlantNoReplicas() {
	n.coreMu.Lock()
	defer n.coreMu.Unlock()
	n.core.Replicas = nil
}

// PlantSpawnedPanic makes a goroutine of n panic.
func (n *Node) PlantSpawnedPanic() { n.spawn(func() { panic("planted") }) }

// PlantPanicWithLock makes a goroutine of n panic and leave the core locked, until the returned function is called.
func (n *Node) PlantPanicWithLock() (unlock func()) {
	n.spawn(func() {
		n.coreMu.Lock()
		panic("planted")
	})
	return n.coreMu.Unlock
}
