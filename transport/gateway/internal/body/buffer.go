package body

import (
	"context"
	"errors"
	"io"
	"os"
	"sync"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/gateway/llm"
)

// A Buffer is the whole body of a request, in memory or in a file. It lets the gateway read the body before forwarding it,
// and send it more than once. Only one goroutine at a time may fill and inspect it. Its readers may be used in other
// goroutines.
type Buffer struct {
	store      *Store
	owner      owner
	ownAccount *ownerAccount // nil until the buffer takes room
	size       int64
	text       []byte   // the body, or a buffer for reading while file is being filled
	file       *os.File // nil if the body is in memory
	name       string   // name of file, if it has to be removed
	Edit       llm.Edit // change for upstreams
	SecondEdit llm.Edit // a further one, which has no Skip and does not overlap Edit

	memory, disk int64 // bytes taken from store.memory and store.files

	mu      sync.Mutex
	readers int  // number of open readers; guarded by mu
	closed  bool // no further reader may be opened; guarded by mu
	freed   bool // guarded by mu
}

// NewBuffer returns an empty buffer that counts for the caller in a.
func (b *Store) NewBuffer(a *policy.Attributes) *Buffer {
	if c := a.Caller; c != nil && c.ID != "" {
		return &Buffer{store: b, owner: owner{id: c.ID}}
	}
	return &Buffer{store: b, owner: owner{client: a.ClientIP}}
}

// Size returns the length of the body in bytes, without edits.
func (p *Buffer) Size() int64 { return p.size }

// Fill appends data from r until r ends or p reaches the given maximum size, and reports whether r has ended. The argument
// length is the announced length of r, or -1. An error wraps ErrNoRoom or comes from r.
func (p *Buffer) Fill(r io.Reader, length, most int64) (ended bool, err error) {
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
func (p *Buffer) readBuffer(length int64) ([]byte, error) {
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
func (p *Buffer) grow(length int64) bool {
	size := max(2*int64(cap(p.text)), ownBody)
	if length >= int64(cap(p.text)) {
		size = min(size, length+1) // one more byte to read the end
	}
	return p.Resize(size)
}

// Resize enlarges the buffer to size bytes, and reports whether there was enough memory.
func (p *Buffer) Resize(size int64) bool {
	if !p.takeMemory(size) {
		return false
	}
	p.text = append(make([]byte, 0, size), p.text...)
	return true
}

// takeMemory charges a buffer of the given size to the memory quota, and reports whether there was enough.
func (p *Buffer) takeMemory(size int64) bool {
	more := max(size-ownBody, 0) - p.memory
	if more != 0 && !p.store.memory.take(more, &p.openAccount().memory) {
		return false
	}
	p.memory += more
	return true
}

// openAccount returns the account to which p is charged.
func (p *Buffer) openAccount() *ownerAccount {
	if p.ownAccount == nil {
		p.ownAccount = p.store.openAccount(p.owner)
	}
	return p.ownAccount
}

// moveToFile moves the body from memory to a file.
func (p *Buffer) moveToFile() (err error) {
	if p.file, p.name, err = p.store.createFile(); err != nil {
		return err
	}
	text := p.text
	p.text, p.size = nil, 0
	if err := p.writeFile(text); err != nil {
		return err
	}
	p.store.memory.give(p.memory, &p.openAccount().memory)
	p.memory = 0
	return nil
}

// writeFile appends text to the file.
func (p *Buffer) writeFile(text []byte) error {
	n := int64(len(text))
	if !p.store.files.take(n, &p.openAccount().files) {
		return p.store.refuseBody(errFull)
	}
	p.disk += n
	if _, err := p.file.Write(text); err != nil {
		return p.store.refuseFile(err)
	}
	p.size += n
	return nil
}

// Inspect calls the function read with the whole body. That function must not keep or modify the text.
//
// The argument work is the approximate memory in bytes that the function needs. Inspect waits until that memory is free, for
// maxWorkWait at most. An error comes from the function or from ctx, or wraps ErrNoRoom.
func (p *Buffer) Inspect(ctx context.Context, work int64, read func(text []byte) error) error {
	if work > ownBody {
		done, err := p.store.startWork(ctx, work)
		if err != nil {
			return err
		}
		defer done()
	}
	text := p.text
	if p.file != nil {
		text = make([]byte, p.size)
		if _, err := p.file.ReadAt(text, 0); err != nil {
			return p.store.refuseFile(err)
		}
	}
	return read(text)
}

// returnRoom releases the memory and disk space that p has taken.
func (p *Buffer) returnRoom() {
	if p.file != nil {
		_ = p.file.Close() // the content is not needed any more
	}
	if p.name != "" {
		_ = os.Remove(p.name) // the directory is for temporary files, so a leftover does no harm
	}
	if p.ownAccount != nil {
		p.store.memory.give(p.memory, &p.ownAccount.memory)
		p.store.files.give(p.disk, &p.ownAccount.files)
		p.store.closeAccount(p.ownAccount)
	}
	p.text, p.file, p.name, p.ownAccount, p.memory, p.disk = nil, nil, "", nil, 0, 0
}

// Release frees p as soon as all its readers are closed. No further reader can be opened. p may be nil.
func (p *Buffer) Release() {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.freeUnread()
}

// freeUnread frees p if no reader is open and none can be opened. The caller holds mu.
func (p *Buffer) freeUnread() {
	if p.closed && p.readers == 0 && !p.freed {
		p.freed = true
		p.returnRoom()
	}
}

// Free frees p at the end of its request. The caller makes sure that no reader's data is used any more. p may be nil.
func (p *Buffer) Free() {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed, p.readers = true, 0
	p.freeUnread()
}
