package gossip

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/internal/wait"
)

// A handshake identifies the node at a gossip address before joining it. Unlike memberlist's
// exchanges, it merges no state. Later versions may add fields.
type handshake struct {
	Name    string `json:"name"`            // see nameOf
	Gossip  string `json:"gossip"`          // advertised address
	Members int    `json:"members"`         // size of its cluster, including itself
	Knows   bool   `json:"knows,omitempty"` // in responses: the requester's current incarnation is or was a member

	// Older releases omit these.
	Label     string `json:"label,omitempty"`
	NeedsPort bool   `json:"needs_port,omitempty"` // it has no Config.SharedPort, so it cannot start if its port is taken
}

const (
	handshakeMagic   = 250 // first byte of the stream; not a memberlist message type
	maxHandshakeSize = 4 << 10
)

// Distinct associated data keeps an attacker from reflecting a request as its response.
const (
	requestAAD  = "noria introduction"
	responseAAD = "noria introduction answered"
)

// errNoHandshake means that the connection was accepted but no handshake came back, perhaps because
// of other keys or another program.
var errNoHandshake = errors.New("no introduction")

func (g *Gossip) requestHandshake(ctx context.Context, w *joinTransport, addr string) (handshake, error) {
	ctx, cancel := context.WithTimeout(ctx, g.config.streamTimeout)
	defer cancel()
	conn, err := w.dial(ctx, addr)
	if err != nil {
		return handshake{}, err
	}
	return g.exchangeHandshakes(ctx, w, conn)
}

// exchangeHandshakes sends a request on conn, reads the response, and closes conn.
func (g *Gossip) exchangeHandshakes(ctx context.Context, w *joinTransport, conn net.Conn) (handshake, error) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	request, err := g.config.sealHandshake(g.localHandshake(w), requestAAD)
	if err != nil {
		return handshake{}, err
	}
	if _, err := conn.Write(append([]byte{handshakeMagic}, request...)); err != nil {
		return handshake{}, fmt.Errorf("%w: %w", errNoHandshake, err)
	}
	response, err := g.config.unsealHandshake(conn, responseAAD)
	if err != nil {
		return handshake{}, fmt.Errorf("%w: %w", errNoHandshake, err)
	}
	return response, nil
}

func (g *Gossip) localHandshake(w *joinTransport) handshake {
	return handshake{
		Name: g.roster.self, Gossip: w.addr(), Members: len(g.View().Members),
		Label: g.config.Label, NeedsPort: g.config.SharedPort == 0,
	}
}

// serveHandshake responds to the request in r, which excludes the magic byte. It ignores unreadable requests.
func (g *Gossip) serveHandshake(w *joinTransport, r io.Reader, conn net.Conn) {
	request, err := g.config.unsealHandshake(r, requestAAD)
	if err != nil {
		return
	}
	own := g.localHandshake(w)
	own.Knows = g.roster.knowsIncarnation(request.Name)
	if id, boot, err := parseName(request.Name); err == nil && request.Gossip == own.Gossip && id != g.config.ID {
		g.addrConflicts.record(AddrConflict{ID: id, Boot: boot, Address: request.Gossip}, true, time.Now())
	}
	if b, err := g.config.sealHandshake(own, responseAAD); err == nil {
		_, _ = conn.Write(b) // on failure, the requester sees EOF
	}
}

// knowsIncarnation reports whether the incarnation with the given name (see nameOf) is a member or is
// missing.
func (r *roster) knowsIncarnation(name string) bool {
	id, boot, err := parseName(name)
	if err != nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	_, alive := r.findIncarnation(id, boot)
	gone, ok := r.missing[id]
	return alive || ok && gone.Boot == boot
}

// gossipKeys returns the keys, primary first.
func (c Config) gossipKeys() [][]byte {
	switch {
	case c.Keyring != nil:
		return c.Keyring.ring.GetKeys()
	case len(c.SecretKey) > 0:
		return [][]byte{c.SecretKey}
	}
	return nil
}

// sealHandshake encodes i with a length prefix, and encrypts it if gossip is encrypted.
func (c Config) sealHandshake(i handshake, aad string) ([]byte, error) {
	b, err := json.Marshal(i)
	if err != nil {
		return nil, err
	}
	if c.encrypts() {
		box, err := newAEAD(c.gossipKeys()[0])
		if err != nil {
			return nil, err
		}
		nonce := make([]byte, box.NonceSize())
		_, _ = rand.Read(nonce) // never fails
		b = box.Seal(nonce, nonce, b, []byte(aad))
	}
	return append(binary.BigEndian.AppendUint16(nil, uint16(len(b))), b...), nil
}

func (c Config) unsealHandshake(r io.Reader, aad string) (i handshake, err error) {
	var size [2]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return i, err
	}
	n := binary.BigEndian.Uint16(size[:])
	if n > maxHandshakeSize {
		return i, fmt.Errorf("%d bytes: expected at most %d", n, maxHandshakeSize)
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return i, err
	}
	if decrypted, err := decryptAny(c.gossipKeys(), b, aad); err == nil {
		b = decrypted
	} else if c.requiresEncryption() {
		return i, err
	}
	if err := json.Unmarshal(b, &i); err != nil {
		return i, err
	}
	_, _, err = parseName(i.Name)
	return i, err
}

func newAEAD(key []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}

func decryptAny(keys [][]byte, b []byte, aad string) ([]byte, error) {
	for _, key := range keys {
		box, err := newAEAD(key)
		if err != nil {
			return nil, err
		}
		if len(b) < box.NonceSize() {
			break
		}
		if open, err := box.Open(nil, b[:box.NonceSize()], b[box.NonceSize():], []byte(aad)); err == nil {
			return open, nil
		}
	}
	return nil, errors.New("not encrypted with any of this node's keys")
}

// routeStreams passes incoming streams to memberlist, and handshakes to the callback, until ctx ends.
func (w *joinTransport) routeStreams(ctx context.Context, serve func(io.Reader, net.Conn)) {
	for {
		select {
		case <-ctx.Done():
			return
		case conn := <-w.NodeAwareTransport.StreamCh():
			w.openStreams.Add(1)
			stream := &handshakeConn{Conn: conn, serve: serve, onClose: sync.OnceFunc(func() { w.openStreams.Add(-1) })}
			select {
			case w.streams <- stream:
			case <-ctx.Done():
				_ = stream.Close()
				return
			}
		}
	}
}

// AwaitStreams blocks until no incoming stream is being served, or ctx ends. View then lists the nodes
// whose joins had arrived.
func (g *Gossip) AwaitStreams(ctx context.Context) {
	if w, err := g.openTransport(); err == nil {
		_ = wait.Poll(ctx, func() bool { return w.openStreams.Load() == 0 })
	}
}

// StreamCh implements memberlist.Transport.
func (w *joinTransport) StreamCh() <-chan net.Conn { return w.streams }

// A handshakeConn diverts an incoming handshake to serve, leaving memberlist an empty stream.
type handshakeConn struct {
	net.Conn
	serve    func(io.Reader, net.Conn)
	onClose  func()
	sniffed  bool // the first byte has been read; only one goroutine reads
	consumed bool
}

func (c *handshakeConn) Read(b []byte) (int, error) {
	if c.consumed {
		return 0, io.EOF
	}
	n, err := c.Conn.Read(b)
	if c.sniffed || n == 0 {
		return n, err
	}
	c.sniffed = true
	if b[0] != handshakeMagic {
		return n, err
	}
	c.consumed = true
	c.serve(io.MultiReader(bytes.NewReader(b[1:n]), c.Conn), c.Conn)
	return 0, io.EOF
}

func (c *handshakeConn) Close() error {
	c.onClose()
	return c.Conn.Close()
}
