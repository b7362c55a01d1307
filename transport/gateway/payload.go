package gateway

import (
	"context"
	"errors"
	"io"
	"os"
	"sync"

	"github.com/noriahq/noria/transport/gateway/llm"
)

// A payload is the whole body of a request, in memory or in a file. It lets the gateway read the body before forwarding it,
// and send it more than once. Only one goroutine at a time may fill and inspect it. Its readers may be used in other
// goroutines.
type payload struct {
	bodies     *bodies
	owner      owner
	ownAccount *ownerAccount // nil until the payload takes room
	size       int64
	text       []byte   // the body, or a buffer for reading while file is being filled
	file       *os.File // nil if the body is in memory
	name       string   // name of file, if it has to be removed
	edit       llm.Edit // change for upstreams
	maximum    llm.Edit // a further one, which has no Skip and does not overlap edit

	memory, disk int64 // bytes taken from bodies.memory and bodies.files

	mu      sync.Mutex
	readers int  // number of open readers; guarded by mu
	closed  bool // no further reader may be opened; guarded by mu
	freed   bool // guarded by mu
}

// newPayload returns an empty payload that counts for x's caller.
func (x *exchange) newPayload() *payload {
	p := &payload{bodies: x.gateway.bodies}
	if c := x.caller(); c == nil || c.ID == "" {
		p.owner.client = x.request.Attributes.ClientIP
	} else {
		p.owner.id = c.ID
	}
	return p
}

// fill appends data from r until r ends or p reaches the given maximum size, and reports whether r has ended. The argument
// length is the announced length of r, or -1. An error wraps errNoRoom or comes from r.
func (p *payload) fill(r io.Reader, length, most int64) (ended bool, err error) {
	for p.size < most {
		room, err := p.readBuffer(length)
		if err != nil {
			return false, err
		}
		room = room[:min(int64(len(room)), most-p.size)]
		n, end := r.Read(room)
		if p.file == nil {
			p.text = p.text[:len(p.text)+n]
			p.size += int64(n)
		} else if err := p.writeFile(room[:n]); err != nil {
			return false, err
		}
		if errors.Is(end, io.EOF) {
			if p.file != nil {
				p.text = nil
			}
			return true, nil
		}
		if end != nil {
			return false, end
		}
	}
	return false, nil
}

// readBuffer returns a buffer to read into.
func (p *payload) readBuffer(length int64) ([]byte, error) {
	if p.file == nil {
		if len(p.text) < cap(p.text) || p.grow(length) {
			return p.text[len(p.text):cap(p.text)], nil
		}
		if err := p.moveToFile(); err != nil {
			return nil, err
		}
	}
	if p.text == nil {
		p.text = make([]byte, ownBody)
	}
	return p.text, nil
}

// grow doubles the buffer, but makes it no larger than the announced length requires. It reports whether there was enough memory.
func (p *payload) grow(length int64) bool {
	size := max(2*int64(cap(p.text)), ownBody)
	if length >= int64(cap(p.text)) {
		size = min(size, length+1) // one more byte to read the end
	}
	return p.resize(size)
}

// resize enlarges the buffer to size bytes, and reports whether there was enough memory.
func (p *payload) resize(size int64) bool {
	if !p.takeMemory(size) {
		return false
	}
	p.text = append(make([]byte, 0, size), p.text...)
	return true
}

// takeMemory charges a buffer of the given size to the memory quota, and reports whether there was enough.
func (p *payload) takeMemory(size int64) bool {
	more := max(size-ownBody, 0) - p.memory
	if more != 0 && !p.bodies.memory.take(more, &p.openAccount().memory) {
		return false
	}
	p.memory += more
	return true
}

// openAccount returns the account to which p is charged.
func (p *payload) openAccount() *ownerAccount {
	if p.ownAccount == nil {
		p.ownAccount = p.bodies.openAccount(p.owner)
	}
	return p.ownAccount
}

// moveToFile moves the body from memory to a file.
func (p *payload) moveToFile() (err error) {
	if p.file, p.name, err = p.bodies.createFile(); err != nil {
		return err
	}
	text := p.text
	p.text, p.size = nil, 0
	if err := p.writeFile(text); err != nil {
		return err
	}
	p.bodies.memory.give(p.memory, &p.openAccount().memory)
	p.memory = 0
	return nil
}

// writeFile appends text to the file.
func (p *payload) writeFile(text []byte) error {
	n := int64(len(text))
	if !p.bodies.files.take(n, &p.openAccount().files) {
		return p.bodies.refuseBody(errFull)
	}
	p.disk += n
	if _, err := p.file.Write(text); err != nil {
		return p.bodies.refuseFile(err)
	}
	p.size += n
	return nil
}

// inspect calls the function read with the whole body. That function must not keep or modify the text.
//
// The argument work is the approximate memory in bytes that the function needs. inspect waits until that memory is free, for
// maxWorkWait at most. An error comes from the function or from ctx, or wraps errNoRoom.
func (p *payload) inspect(ctx context.Context, work int64, read func(text []byte) error) error {
	if work > ownBody {
		done, err := p.bodies.startWork(ctx, work)
		if err != nil {
			return err
		}
		defer done()
	}
	text := p.text
	if p.file != nil {
		text = make([]byte, p.size)
		if _, err := p.file.ReadAt(text, 0); err != nil {
			return p.bodies.refuseFile(err)
		}
	}
	return read(text)
}

// returnRoom releases the memory and disk space that p has taken.
func (p *payload) returnRoom() {
	if p.file != nil {
		_ = p.file.Close() // the content is not needed any more
	}
	if p.name != "" {
		_ = os.Remove(p.name) // the directory is for temporary files, so a leftover does no harm
	}
	if p.ownAccount != nil {
		p.bodies.memory.give(p.memory, &p.ownAccount.memory)
		p.bodies.files.give(p.disk, &p.ownAccount.files)
		p.bodies.closeAccount(p.ownAccount)
	}
	p.text, p.file, p.name, p.ownAccount, p.memory, p.disk = nil, nil, "", nil, 0, 0
}

// release frees p as soon as all its readers are closed. No further reader can be opened. p may be nil.
func (p *payload) release() {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.freeUnread()
}

// freeUnread frees p if no reader is open and none can be opened. The caller holds mu.
func (p *payload) freeUnread() {
	if p.closed && p.readers == 0 && !p.freed {
		p.freed = true
		p.returnRoom()
	}
}

// free frees p at the end of its request. The caller makes sure that no reader's data is used any more. p may be nil.
func (p *payload) free() {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed, p.readers = true, 0
	p.freeUnread()
}
