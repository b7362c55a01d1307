package snapshot

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"time"

	"github.com/noriahq/noria/cluster/internal/disk"
	"github.com/noriahq/noria/cluster/internal/varint"
)

const (
	magic   = "noria\n"
	version = 5 // of snapshots and journals

	// maxBodySize is ample: core messages are under 256 KiB.
	maxBodySize = 1 << 20
)

// The first byte of a frame's body.
const (
	frameTypeHead = 'h'
	frameTypePart = 'p'
	frameTypeEnd  = 'e'

	frameTypeHistoryPart = 'P' // only read: stored data may have it in place of frameTypePart
)

// Errors of Open, except ErrTorn, which Skipped and Read return.
var (
	ErrInUse   = disk.ErrLocked
	ErrForeign = errors.New("the directory belongs to another node")
	ErrVersion = errors.New("written by a newer release")
	ErrTorn    = errors.New("torn or corrupted")
)

func tornError(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrTorn, fmt.Sprintf(format, args...))
}

// A Head is a file header.
type Head struct {
	Node, Label string
	Ring        string // the ring's parameters as text
	Boot        uint64 // of the writing run
	Written     time.Time
	Members     int // cluster size, including this node

	// Journal is the first journal file to replay, or 0 for none.
	Journal uint64
}

// A Part is one chunk of a partition's saved state.
type Part struct {
	Partition int
	Saved     time.Time
	Message   []byte // a core message; valid only during the callback
}

func crcTable() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

// A reader reads the frames of a file.
type reader struct {
	from  *bufio.Reader
	crc   *crc32.Table
	body  []byte
	bytes int64
	head  Head
	parts uint64
	ended bool
}

// newReader reads a snapshot's header.
func newReader(f io.Reader) (*reader, error) { return newReaderUpTo(f, version) }

// newReaderUpTo reads a header of format newest or older.
func newReaderUpTo(f io.Reader, newest byte) (*reader, error) {
	r := &reader{from: bufio.NewReaderSize(f, 1<<17), crc: crcTable()}
	var begin [len(magic) + 1]byte
	if _, err := io.ReadFull(r.from, begin[:]); err != nil || string(begin[:len(magic)]) != magic {
		return nil, tornError("missing file header")
	}
	switch v := begin[len(magic)]; {
	case v > newest:
		return nil, fmt.Errorf("%w: it has format %d, but this release reads %d and older", ErrVersion, v, newest)
	case v == 0:
		return nil, tornError("format 0")
	}
	r.bytes = int64(len(begin))
	letter, c, err := r.readFrame()
	if err != nil {
		return nil, err
	}
	if letter != frameTypeHead {
		return nil, tornError("unexpected first frame %q", letter)
	}
	r.head = Head{
		Node: c.text(), Label: c.text(), Ring: c.text(), Boot: c.Uint(), Written: c.time(), Members: int(min(c.Uint(), math.MaxInt32)),
	}
	if len(c.Rest) > 0 {
		r.head.Journal = c.Uint()
	}
	return r, c.err()
}

func (r *reader) readFrame() (letter byte, c cursor, err error) {
	var head [8]byte
	if _, err := io.ReadFull(r.from, head[:]); err != nil {
		return 0, c, tornError("truncated after %d bytes", r.bytes)
	}
	size, sum := binary.LittleEndian.Uint32(head[:4]), binary.LittleEndian.Uint32(head[4:])
	if size == 0 || size > maxBodySize {
		return 0, c, tornError("a frame of %d bytes at %d", size, r.bytes)
	}
	if cap(r.body) < int(size) {
		r.body = make([]byte, size)
	}
	r.body = r.body[:size]
	if _, err := io.ReadFull(r.from, r.body); err != nil {
		return 0, c, tornError("truncated after %d bytes", r.bytes)
	}
	if crc32.Checksum(r.body, r.crc) != sum {
		return 0, c, tornError("checksum mismatch at %d", r.bytes)
	}
	r.bytes += int64(len(head)) + int64(size)
	return r.body[0], newCursor(r.body[1:]), nil
}

// next returns the next part, or io.EOF at an intact end.
func (r *reader) next() (p Part, err error) {
	letter, c, err := r.readFrame()
	if err != nil {
		return p, err
	}
	switch letter {
	case frameTypePart, frameTypeHistoryPart:
		number := c.Uint()
		p = Part{Partition: int(min(number, math.MaxInt32)), Saved: c.time(), Message: c.Rest}
		r.parts++
		return p, c.err()
	case frameTypeEnd:
		if count := c.Uint(); c.Failed || count != r.parts {
			return p, tornError("%d parts, expected %d", r.parts, count)
		}
		if _, err := r.from.ReadByte(); err == nil {
			return p, tornError("unexpected trailing data")
		}
		r.ended = true
		return p, io.EOF
	}
	return p, tornError("unexpected frame %q", letter)
}

// checkFile verifies a whole snapshot.
func (d *Dir) checkFile(path string) (Info, error) {
	f, err := d.open(path)
	if err != nil {
		return Info{}, err
	}
	defer f.Close()
	r, err := newReader(f)
	if err != nil {
		return Info{}, err
	}
	i := Info{Head: r.head}
	last := -1
	for {
		p, err := r.next()
		switch {
		case errors.Is(err, io.EOF):
			i.Bytes = r.bytes
			return i, nil
		case err != nil:
			return Info{}, err
		case p.Partition < last:
			return Info{}, tornError("partition %d after %d", p.Partition, last)
		case p.Partition > last:
			i.Partitions++
		}
		last = p.Partition
	}
}

// A cursor reads values from a frame's body.
type cursor struct{ varint.Reader[[]byte] }

func newCursor(body []byte) cursor { return cursor{varint.Reader[[]byte]{Rest: body}} }

func (c *cursor) time() time.Time { return time.Unix(0, c.Int()) }

func (c *cursor) text() string { return string(c.Prefixed()) }

func (c *cursor) err() error {
	if c.Failed {
		return tornError("truncated frame")
	}
	return nil
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func (h *Head) append(b []byte) []byte {
	b = append(b, frameTypeHead)
	b = appendText(b, h.Node)
	b = appendText(b, h.Label)
	b = appendText(b, h.Ring)
	b = binary.AppendUvarint(b, h.Boot)
	b = binary.AppendVarint(b, h.Written.UnixNano())
	b = binary.AppendUvarint(b, uint64(max(h.Members, 0)))
	if h.Journal > 0 {
		b = binary.AppendUvarint(b, h.Journal)
	}
	return b
}
