package body

import (
	"context"
	"errors"
	"io"
	"os"
	"sync"

	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/policy"
)

// A Buffer holds a whole request body in memory or a file, for inspection and retries. Only one
// goroutine at a time may fill or inspect it; readers may run in others.
type Buffer struct {
	store      *Store
	owner      owner
	account    *ownerAccount // the sender's byte totals; nil until p uses quota
	size       int64
	text       []byte   // the body, or scratch space while filling file
	file       *os.File // nil if in memory
	name       string   // set if file must be removed
	Edit       llm.Edit // applied for upstreams
	SecondEdit llm.Edit // has no Skip and does not overlap Edit

	memory, disk int64 // quota held, in bytes

	mu      sync.Mutex
	readers int  // guarded by mu
	closed  bool // no further reader may be opened; guarded by mu
	freed   bool // guarded by mu
}

// NewBuffer returns an empty buffer charged to a's caller.
func (b *Store) NewBuffer(a *policy.Attributes) *Buffer {
	if c := a.Caller; c != nil && c.ID != "" {
		return &Buffer{store: b, owner: owner{id: c.ID}}
	}
	return &Buffer{store: b, owner: owner{client: a.ClientIP}}
}

// Size returns the unedited length in bytes.
func (p *Buffer) Size() int64 { return p.size }

// Fill reads from r until EOF or until p holds limit bytes. length is r's declared length, or -1.
// Errors wrap ErrNoRoom or come from r.
func (p *Buffer) Fill(r io.Reader, length, limit int64) (ended bool, err error) {
	for p.size < limit {
		room, err := p.readBuffer(length)
		if err != nil {
			return false, err
		}
		room = room[:min(int64(len(room)), limit-p.size)]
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
		p.text = make([]byte, exemptBytes)
	}
	return p.text, nil
}

// grow doubles the buffer if memory allows. Once an eighth of the declared length has arrived, it makes
// room for all of it, which saves most of the copying. A client still cannot take memory by declaring it.
func (p *Buffer) grow(length int64) bool {
	has := int64(cap(p.text))
	if length >= has && length < max(8*has, exemptBytes) {
		return p.Resize(length + 1) // one more byte to detect EOF
	}
	if p.Resize(max(2*has, exemptBytes)) {
		return true
	}
	// Without files, the rest of the caller's share is all that the body can get.
	for more := has / 2; p.store.files.capacity <= 0 && more >= exemptBytes; more /= 2 {
		if p.Resize(has + more) {
			return true
		}
	}
	return false
}

// Resize grows the buffer to size bytes, and reports whether memory allowed it.
func (p *Buffer) Resize(size int64) bool {
	if !p.takeMemory(size) {
		return false
	}
	p.text = append(make([]byte, 0, size), p.text...)
	return true
}

// takeMemory tries to raise p's memory quota to cover size.
func (p *Buffer) takeMemory(size int64) bool {
	more := max(size-exemptBytes, 0) - p.memory
	if more != 0 && !p.store.memory.take(more, &p.openAccount().memory) {
		return false
	}
	p.memory += more
	return true
}

func (p *Buffer) openAccount() *ownerAccount {
	if p.account == nil {
		p.account = p.store.openAccount(p.owner)
	}
	return p.account
}

func (p *Buffer) moveToFile() (err error) {
	if p.file, p.name, err = p.store.createFile(); err != nil {
		return err
	}
	text := p.text
	p.text, p.size = nil, 0
	if err := p.writeFile(text); err != nil {
		return err
	}
	p.store.memory.release(p.memory, &p.openAccount().memory)
	p.memory = 0
	return nil
}

func (p *Buffer) writeFile(text []byte) error {
	n := int64(len(text))
	if !p.store.files.take(n, &p.openAccount().files) {
		return p.store.rejectBody(errFull)
	}
	p.disk += n
	if _, err := p.file.Write(text); err != nil {
		return p.store.rejectFile(err)
	}
	p.size += n
	return nil
}

// Inspect passes the body to read, which must not retain or modify it. It first waits up to
// maxWorkWait for work bytes of working memory. Errors come from read or ctx, or wrap ErrNoRoom.
func (p *Buffer) Inspect(ctx context.Context, work int64, read func(text []byte) error) error {
	if work > exemptBytes {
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
			return p.store.rejectFile(err)
		}
	}
	return read(text)
}

func (p *Buffer) releaseSpace() {
	if p.file != nil {
		_ = p.file.Close() // the content is disposable
	}
	if p.name != "" {
		_ = os.Remove(p.name) // a leftover temporary file is harmless
	}
	if p.account != nil {
		p.store.memory.release(p.memory, &p.account.memory)
		p.store.files.release(p.disk, &p.account.files)
		p.store.closeAccount(p.account)
	}
	p.text, p.file, p.name, p.account, p.memory, p.disk = nil, nil, "", nil, 0, 0
}

// Release prevents new readers and frees p once existing ones close. p may be nil.
func (p *Buffer) Release() {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.freeIfUnused()
}

// freeIfUnused requires mu.
func (p *Buffer) freeIfUnused() {
	if p.closed && p.readers == 0 && !p.freed {
		p.freed = true
		p.releaseSpace()
	}
}

// Free frees p immediately. Its readers must be out of use. p may be nil.
func (p *Buffer) Free() {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed, p.readers = true, 0
	p.freeIfUnused()
}
