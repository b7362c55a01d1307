package cost

// Wire sizes in bytes, excluding TCP and IP, verified by tests.
const (
	FrameBytes = 14 // five for gRPC and nine for HTTP/2

	RequestBytes       = 38 // a typical forwarded check, without its key
	DecisionBytes      = 26 // its response
	CoreMessageBytes   = 52 // an empty framed core message
	EmptyResponseBytes = 47 // an empty response
	statusBytes        = 34 // the voter status in a heartbeat or its response

	ParcelBytes  = 20 // overhead of one partition's chunk (parcel) in a message
	StateBytes   = 11 // a bucket without its key
	ChangeBytes  = 12 // a changed bucket without its key
	LimitBytes   = 17 // a limit, which a message contains once
	ClaimedBytes = 1  // a partition in a claim (a handoff request); one more from 64 holders
	PlaceBytes   = 5  // a core.PartitionInfo in a claim response
)

// HeartbeatBytes returns a holder's heartbeat bytes per second, in both directions.
func (f Fleet) HeartbeatBytes() float64 {
	return (f.Heartbeats() + f.HeartbeatsReceived()) * (CoreMessageBytes + EmptyResponseBytes + 2*statusBytes)
}

// checkBytes returns a forwarded check's round-trip bytes, at batch checks per message.
func (f Fleet) checkBytes(batch float64) float64 {
	return RequestBytes + float64(f.KeyLen) + DecisionBytes + 2*FrameBytes/batch
}

// WrapBytes is the transport's overhead per core message round trip.
const WrapBytes = 44

// Live memory sizes in bytes, verified by tests.
const (
	BucketBytes = 57        // a bucket without its key
	TableBytes  = 2_000_000 // of an empty node, lazily allocated for leases and cached denials

	streamEndBytes = 72 << 10 // one end of a stream, with its connection and gRPC's goroutines
)

// floorBytes is what a node keeps of the replica versions that other holders announce: one of core's
// versionFloor per partition. It is computed from that type's size, not measured. It is an upper bound
// in small clusters, where the node is the holder or heir of most partitions.
const floorBytes = 48 * Ring

// Process overhead.
const (
	// headroom is the retained heap as a multiple of live memory, at GOGC=100 without GOMEMLIMIT.
	headroom = 2

	// processBytes is non-heap memory: runtime tables and globals.
	processBytes = 7_000_000
)

// resident excludes the binary's pages.
func resident(live float64) float64 { return headroom*live + processBytes }

// holderMemory returns a loaded holder's resident bytes, including replicas and streams.
func (f Fleet) holderMemory() float64 {
	keys := f.Keys / float64(f.Holders)
	if f.Holders > 1 {
		keys *= 2
	}
	return resident(keys*(BucketBytes+float64(f.KeyLen)) + float64(f.holderStreams())*streamEndBytes + floorBytes + EmptyNodeBytes)
}

// EmptyNodeBytes is the live heap of a node without keys, mainly partition state and tables.
const EmptyNodeBytes = 4_700_000

// GatewayMemory returns the resident bytes of a gateway under load.
func (f Fleet) GatewayMemory() float64 {
	return resident(float64(f.gatewayStreams())*streamEndBytes + floorBytes + EmptyNodeBytes)
}
