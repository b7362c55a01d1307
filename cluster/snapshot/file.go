package snapshot

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"os"
	"time"
)

const (
	magic   = "noria\n"
	version = 1 // of the files of buckets

	// historyVersion replaces the version of a snapshot or a journal file that has history.
	historyVersion = 5

	// bodyMost is larger than any body: a message of package core has less than 256 KiB.
	bodyMost = 1 << 20
)

// The first letters of bodies.
const (
	isHead = 'h'
	isPart = 'p'
	isEnd  = 'e'

	isHistoryPart = 'P'
)

// Errors of Open. ErrTorn is not among them: Skipped and Read return it.
var (
	ErrInUse   = errors.New("another process uses the directory")
	ErrForeign = errors.New("the directory belongs to another node")
	ErrVersion = errors.New("written by a newer release")
	ErrTorn    = errors.New("torn or corrupted")
)

func tornError(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrTorn, fmt.Sprintf(format, args...))
}

// A Head describes a file.
type Head struct {
	Node, Label string
	Ring        string // the ring's parameters as text
	Boot        uint64 // the Boot of the run that wrote the file
	Written     time.Time
	Members     int // number of members of the cluster at that time, including this node

	// Journal is the number of the first file of the journal that the snapshot may not include, or 0 without a journal.
	Journal uint64
}

// A Part is one of the messages in which the state of a partition is saved.
type Part struct {
	Partition int
	Saved     time.Time
	Message   []byte // a message of package core; valid only until the function that gets the Part returns

	hasHistory bool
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

// newReader reads the header of a file of buckets.
func newReader(f io.Reader) (*reader, error) { return newReaderUpTo(f, historyVersion) }

// newReaderUpTo reads the header of a file whose format may be the given one or older.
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
	if letter != isHead {
		return nil, tornError("unexpected first frame %q", letter)
	}
	r.head = Head{Node: c.text(), Label: c.text(), Ring: c.text(), Boot: c.uint(), Written: c.time(), Members: int(min(c.uint(), math.MaxInt32))}
	if len(c.rest) > 0 {
		r.head.Journal = c.uint()
	}
	return r, c.err
}

// readFrame reads the next frame.
func (r *reader) readFrame() (letter byte, c cursor, err error) {
	var head [8]byte
	if _, err := io.ReadFull(r.from, head[:]); err != nil {
		return 0, c, tornError("truncated after %d bytes", r.bytes)
	}
	size, sum := binary.LittleEndian.Uint32(head[:4]), binary.LittleEndian.Uint32(head[4:])
	if size == 0 || size > bodyMost {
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
	return r.body[0], cursor{rest: r.body[1:]}, nil
}

// next returns the next part. After the last one it returns io.EOF if the file is complete.
func (r *reader) next() (p Part, err error) {
	letter, c, err := r.readFrame()
	if err != nil {
		return p, err
	}
	switch letter {
	case isPart, isHistoryPart:
		number := c.uint()
		p = Part{Partition: int(min(number, math.MaxInt32)), Saved: c.time(), Message: c.rest, hasHistory: letter == isHistoryPart}
		r.parts++
		return p, c.err
	case isEnd:
		if count := c.uint(); c.err != nil || count != r.parts {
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

// checkFile reads a whole file and returns its Info, or an error if it is not intact.
func checkFile(path string) (Info, error) {
	f, err := os.Open(path)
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
		last, i.HasHistory = p.Partition, i.HasHistory || p.hasHistory
	}
}

// A cursor reads values from a body. After the first error it returns zeros.
type cursor struct {
	rest []byte
	err  error
}

func (c *cursor) fail() {
	c.rest = nil
	if c.err == nil {
		c.err = tornError("truncated frame")
	}
}

func (c *cursor) uint() uint64 {
	v, n := binary.Uvarint(c.rest)
	if n <= 0 {
		c.fail()
		return 0
	}
	c.rest = c.rest[n:]
	return v
}

func (c *cursor) time() time.Time {
	v, n := binary.Varint(c.rest)
	if n <= 0 {
		c.fail()
		return time.Time{}
	}
	c.rest = c.rest[n:]
	return time.Unix(0, v)
}

func (c *cursor) text() string {
	n := c.uint()
	if n > uint64(len(c.rest)) {
		c.fail()
		return ""
	}
	s := string(c.rest[:n])
	c.rest = c.rest[n:]
	return s
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func (h *Head) append(b []byte) []byte {
	b = append(b, isHead)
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
