package persist

import (
	"time"

	"github.com/noriahq/noria/cluster/core"
)

// A copyAssembler makes the replay of a partition's full copy atomic. A large copy takes several
// consecutive journal messages, and the first one replaces all that was loaded before. If a crash
// has cut off the others, that would lose acknowledged spend, so such a copy is skipped.
//
// A copy's messages have one record number. Its chunks are followed by a parcel without Chunks.
type copyAssembler struct {
	load func(saved time.Time, msg *core.Message)

	held      []heldMessage // of the unfinished copy
	nextChunk int           // 0 after its last chunk
}

type heldMessage struct {
	saved time.Time
	msg   *core.Message
}

// add takes the journal's next message, and retains neither msg nor its encoding.
func (a *copyAssembler) add(saved time.Time, msg *core.Message, encoded []byte) {
	if !a.isContinuedBy(msg) {
		a.held = nil
	}
	if msg.Kind != core.Merge || msg.Round == 0 || !msg.HasCopies() || msg.Parts[len(msg.Parts)-1].Chunks == 0 {
		a.flush()
		a.load(saved, msg)
		return
	}
	last := &msg.Parts[len(msg.Parts)-1]
	own, _ := new(core.Decoder).ReadMessage(encoded) // it has been decoded before
	a.held, a.nextChunk = append(a.held, heldMessage{saved, own}), (last.Chunk+1)%last.Chunks
}

func (a *copyAssembler) isContinuedBy(msg *core.Message) bool {
	return len(a.held) > 0 && msg.Boot == a.held[0].msg.Boot && msg.Round == a.held[0].msg.Round &&
		len(msg.Parts) > 0 && msg.Parts[0].Chunk == a.nextChunk
}

// flush loads the held messages.
func (a *copyAssembler) flush() {
	for _, m := range a.held {
		a.load(m.saved, m.msg)
	}
	a.held = nil
}
