package cost

// Sizes on the wire in bytes, without TCP and IP. Tests compare them with real encoded messages.
const (
	FrameBytes = 14 // framing of one message on a stream: gRPC's five bytes and HTTP/2's nine

	AskBytes      = 38 // one forwarded check, without its key, with a usual limit
	DecisionBytes = 26 // the answer to a check
	TellBytes     = 52 // a message between cores, with its frame but without its content
	AnsweredBytes = 47 // an answer without content
	statusBytes   = 34 // the status of the voter agreement, in each beat and in its answer

	ParcelBytes  = 15 // overhead of one partition in a message
	StateBytes   = 11 // a bucket without its key
	ChangeBytes  = 12 // a changed bucket without its key
	LimitBytes   = 12 // a limit, which a message contains once
	ClaimedBytes = 1  // a partition in a claim, if there are fewer than 64 holders; otherwise one byte more
	PlaceBytes   = 5  // a partition in the answer to a claim
)

// BeatBytes returns the bytes a second that a holder sends and receives for beats: its own and those of other nodes.
func (f Fleet) BeatBytes() float64 {
	return (f.Beats() + f.Heard()) * (TellBytes + AnsweredBytes + 2*statusBytes)
}

// CheckBytes returns the bytes that one forwarded check takes on the wire, in both directions. The argument batch is the number of
// checks in one message.
func (f Fleet) CheckBytes(batch float64) float64 {
	return AskBytes + float64(f.KeyLen) + DecisionBytes + 2*FrameBytes/batch
}

// WrapBytes is the number of bytes that the transport adds to a core's message and its answer, both together. These bytes are the
// framing and the transport's own fields.
const WrapBytes = 44

// Sizes in memory, in bytes. Tests compare them with measurements of a store, a node and streams.
const (
	BucketBytes = 57        // a bucket without its key
	NodeBytes   = 9_500_000 // a node without buckets, mainly its records of the partitions and its tables
	TableBytes  = 2_000_000 // the part of NodeBytes for leases and cached denials, which a node takes when it first needs it

	streamEndBytes = 72 << 10 // one end of a stream, with its connection and gRPC's goroutines
)

// EndBytes is a lower bound for the memory of one end of a stream, in bytes.
//
// Deprecated: It leaves out what gRPC needs. Use HolderMemory and GatewayMemory.
const EndBytes = 30 << 10

// The sizes above are live memory. A process takes more from the system.
const (
	// headroom is the size that Go's heap reaches before each garbage collection, as a multiple of the live memory. It holds for
	// the default GOGC of 100, without GOMEMLIMIT. The process keeps that memory between collections.
	headroom = 2

	// processBytes is the memory beside the heap: the runtime's own tables and the variables of the program.
	processBytes = 7_000_000
)

// resident returns the bytes that a process with the given live memory takes from the system, without the pages of its binary.
func resident(live float64) float64 { return headroom*live + processBytes }

// HolderMemory returns the resident bytes of a holder under load: for its buckets, for the replicas that it keeps for others, and
// for its ends of streams.
func (f Fleet) HolderMemory() float64 {
	keys := f.Keys / float64(f.Holders)
	if f.Holders > 1 {
		keys *= 2
	}
	return resident(keys*(BucketBytes+float64(f.KeyLen)) + float64(f.HolderStreams())*streamEndBytes + NodeBytes)
}

// GatewayMemory returns the resident bytes of a gateway under load.
func (f Fleet) GatewayMemory() float64 {
	return resident(float64(f.GatewayStreams())*streamEndBytes + NodeBytes)
}
