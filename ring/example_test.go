package ring_test

import (
	"fmt"

	"github.com/noriahq/noria/ring"
)

// Finds the node that should hold a key.
func ExampleTable_Target() {
	b, err := ring.NewBuilder(ring.Params{})
	if err != nil {
		fmt.Println(err)
		return
	}
	t, err := b.Table([]ring.Member{"a", "b", "c"})
	if err != nil {
		fmt.Println(err)
		return
	}
	hash := ring.Hash("user:42")
	p := t.Partition(hash)
	fmt.Printf("partition %d should be held by %s\n", p, t.Target(p))
	// Output: partition 4546 should be held by b
}

// Finds the heirs of a node's partitions: the members that would hold them if the node died.
func ExampleBuilder_Without() {
	const self ring.Member = "a"
	b, err := ring.NewBuilder(ring.Params{Partitions: 16})
	if err != nil {
		fmt.Println(err)
		return
	}
	t, _ := b.Table([]ring.Member{"a", "b", "c"})
	w, _ := b.Without(t, self)
	for p := range ring.Partition(16) {
		if t.Target(p) == self {
			fmt.Printf("partition %d: heir %s\n", p, w.Target(p))
		}
	}
	// Output:
	// partition 2: heir c
	// partition 8: heir c
	// partition 10: heir c
	// partition 11: heir b
	// partition 13: heir c
	// partition 15: heir c
}

// Nodes compare their parameters before they exchange anything else.
func ExampleParams_String() {
	fmt.Println(ring.Params{})
	// Output: v1 partitions=16384 vnodes=512/128 load=1.25 hash=xxhash64
}
