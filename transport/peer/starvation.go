package peer

import (
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// A process is starved if two stalls of at least minStarvedStall occur within starvedFor. The
// threshold is two of Go's time slices, and one stall alone is usually a pause of the machine.
const (
	minStarvedStall = 20 * time.Millisecond
	starvedFor      = 2 * time.Second
)

// A starvation detects that goroutines wait long in the run queue, as in a busy service.
//
// A goroutine that a channel wakes usually runs next, but one that yields or that the network wakes
// goes to the back of the queue. A round trip needs two such waits, one at each end. Yields that
// form batches add up to six, so a starved process avoids them.
type starvation struct {
	wait  atomic.Int64 // recent stall length; rises immediately, decays slowly; 0 unless starved
	until instant      // when the last long stall stops counting; guarded by alarm.mu
}

// observe records a stall, possibly of length 0, that ended at now.
func (s *starvation) observe(now, stall instant) {
	switch wait := instant(s.wait.Load()); {
	case now >= s.until && wait != 0:
		s.wait.Store(0)
	case now < s.until && stall >= minStarvedStall:
		s.wait.Store(int64(max(stall, wait-wait/8)))
	}
	if stall >= minStarvedStall {
		s.until = now + starvedFor
	}
}

func (s *starvation) isStarved() bool { return s.wait.Load() != 0 }

// Opening a stream takes about six waits at each end.
const (
	setupWaits        = 12
	maxSetupAllowance = 20 * time.Second
)

// allowance returns what to add to a timeout for opening a stream.
func (s *starvation) allowance() time.Duration {
	return min(setupWaits*instant(s.wait.Load()), maxSetupAllowance)
}

const (
	// minPromptFrame is the size in bytes from which grpc-go sends a message immediately. Before it
	// flushes less, its writer yields (minBatchSize in its internal/transport), and no option
	// prevents that.
	minPromptFrame = 1000

	// paddingField is the number of a Frame field that receivers ignore.
	paddingField protowire.Number = 999
)

// pad extends frame to minPromptFrame if the process is starved.
func (s *starvation) pad(frame []byte) []byte {
	if !s.isStarved() || len(frame) >= minPromptFrame {
		return frame
	}
	missing := minPromptFrame - len(frame)
	return protowire.AppendBytes(protowire.AppendTag(frame, paddingField, protowire.BytesType), make([]byte, missing))
}
