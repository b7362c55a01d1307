package disktest

import (
	"bytes"
	"io/fs"
	"math/rand/v2"
	"slices"
)

// An inode is a file's content, or a directory.
type inode struct {
	isDir   bool
	visible []byte // in the page cache
	durable []byte // on the disk
	pending []edit // since the last sync
}

// An edit writes data at offset, or truncates the file there.
type edit struct {
	offset     int
	data       []byte
	isTruncate bool
}

func (e edit) apply(b []byte) []byte {
	if e.isTruncate {
		return resize(b, e.offset)
	}
	b = resize(b, max(len(b), e.offset+len(e.data)))
	copy(b[e.offset:], e.data)
	return b
}

func resize(b []byte, size int) []byte { return append(b, make([]byte, max(size-len(b), 0))...)[:size] }

func (n *inode) clone() *inode {
	return &inode{n.isDir, slices.Clone(n.visible), slices.Clone(n.durable), slices.Clone(n.pending)}
}

func (n *inode) edit(e edit) { n.visible, n.pending = e.apply(n.visible), append(n.pending, e) }

// persist writes the first count pending edits to the disk.
func (n *inode) persist(count int) {
	for _, e := range n.pending[:count] {
		n.durable = e.apply(n.durable)
	}
	n.pending = n.pending[count:]
}

func (n *inode) losePower(random *rand.Rand) {
	n.persist(random.IntN(len(n.pending) + 1))
	if len(n.pending) > 0 && len(n.pending[0].data) > 0 && random.IntN(2) == 0 {
		torn := n.pending[0]
		if random.IntN(2) == 0 { // the file's size reached the disk before its data
			n.durable = resize(n.durable, max(len(n.durable), torn.offset+len(torn.data)))
		}
		torn.data = torn.data[:random.IntN(len(torn.data))]
		n.durable = torn.apply(n.durable)
	}
	n.visible, n.pending = slices.Clone(n.durable), nil
}

// failSync drops some pending writes for good, as Linux does. They may stay readable until the
// power fails. A later sync saves only the file's size, so zeros take their place.
func (n *inode) failSync(random *rand.Rand) {
	n.persist(random.IntN(len(n.pending) + 1))
	n.pending = slices.DeleteFunc(n.pending, func(e edit) bool { return !e.isTruncate })
	n.edit(edit{offset: len(n.visible), isTruncate: true})
	if random.IntN(2) == 0 { // the cache evicts them
		synced := n.clone()
		synced.persist(len(synced.pending))
		n.visible = synced.durable
	}
}

// A handle is an open file.
type handle struct {
	fs      *FS
	inode   *inode
	path    string
	appends bool

	offset   int  // guarded by FS.mu
	isClosed bool // guarded by FS.mu
}

// do calls run under the lock with the injected error, if any, unless h is closed.
func (h *handle) do(op string, run func(fault error) error) error {
	fault := h.fs.fault(op, h.path)
	h.fs.mu.Lock()
	defer h.fs.mu.Unlock()
	if h.isClosed {
		return &fs.PathError{Op: op, Path: h.path, Err: fs.ErrClosed}
	}
	return run(fault)
}

func (h *handle) Name() string { return h.path }

func (h *handle) Read(p []byte) (n int, err error) {
	err = h.do("read", func(err error) error {
		if err == nil {
			n, err = bytes.NewReader(h.inode.visible[min(h.offset, len(h.inode.visible)):]).Read(p)
			h.offset += n
		}
		return err
	})
	return n, err
}

func (h *handle) ReadAt(p []byte, offset int64) (n int, err error) {
	err = h.do("read", func(err error) error {
		if err == nil {
			n, err = bytes.NewReader(h.inode.visible).ReadAt(p, offset)
		}
		return err
	})
	return n, err
}

func (h *handle) Write(p []byte) (n int, err error) {
	err = h.do("write", func(fault error) error {
		n = len(p)
		if fault != nil {
			n = h.fs.random.IntN(max(n, 1))
		}
		if h.appends {
			h.offset = len(h.inode.visible)
		}
		h.inode.edit(edit{offset: h.offset, data: slices.Clone(p[:n])})
		h.offset += n
		return fault
	})
	return n, err
}

func (h *handle) Sync() error {
	return h.do("sync", func(fault error) error {
		if fault != nil {
			h.inode.failSync(h.fs.random)
		} else {
			h.inode.persist(len(h.inode.pending))
		}
		return fault
	})
}

func (h *handle) Close() error {
	return h.do("close", func(fault error) error {
		h.isClosed = true
		return fault
	})
}
