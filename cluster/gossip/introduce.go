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
	"time"
)

// An introduction describes a node to another one, over a connection to a gossip address. Unlike memberlist's exchanges
// it merges no state. So a node can find out which node is at an address before it joins it. Later versions may add fields.
type introduction struct {
	Name    string `json:"name"`            // memberlist's name of the node: ID and boot
	Gossip  string `json:"gossip"`          // the address that the node advertises
	Members int    `json:"members"`         // size of its cluster, including itself
	Knows   bool   `json:"knows,omitempty"` // in an answer: this run of the asker is or was a member of the sender's cluster
}

const (
	introduceMark = 250     // the first byte of the stream; none of memberlist's message types has this value
	introduceMost = 4 << 10 // largest size of one introduction, in bytes
)

// Questions and answers are encrypted with different associated data, so that an attacker cannot send a question back as its
// answer.
const (
	boundAsk    = "noria introduction"
	boundAnswer = "noria introduction answered"
)

// errUnintroduced is the error if a connection was accepted but no introduction came back. The other side may be a node
// with other keys, or another program.
var errUnintroduced = errors.New("no introduction")

// requestIntroduction returns the introduction of the node at addr. The error wraps errUnintroduced if something
// accepts the connection but does not introduce itself.
func (g *Gossip) requestIntroduction(ctx context.Context, w *wire, addr string) (introduction, error) {
	ctx, cancel := context.WithTimeout(ctx, g.config.StreamTimeout)
	defer cancel()
	conn, err := w.dial(ctx, addr)
	if err != nil {
		return introduction{}, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	question, err := g.config.sealIntroduction(g.ownIntroduction(w), boundAsk)
	if err != nil {
		return introduction{}, err
	}
	if _, err := conn.Write(append([]byte{introduceMark}, question...)); err != nil {
		return introduction{}, fmt.Errorf("%w: %w", errUnintroduced, err)
	}
	answer, err := g.config.unsealIntroduction(conn, boundAnswer)
	if err != nil {
		return introduction{}, fmt.Errorf("%w: %w", errUnintroduced, err)
	}
	return answer, nil
}

// ownIntroduction returns the introduction of this node.
func (g *Gossip) ownIntroduction(w *wire) introduction {
	return introduction{Name: g.roster.self, Gossip: w.addr(), Members: len(g.View().Members)}
}

// answerIntroduction reads a question from r, without the mark, and writes the answer to conn. It does not answer a question that
// it cannot read.
func (g *Gossip) answerIntroduction(w *wire, r io.Reader, conn net.Conn) {
	asker, err := g.config.unsealIntroduction(r, boundAsk)
	if err != nil {
		return
	}
	own := g.ownIntroduction(w)
	own.Knows = g.roster.knowsRun(asker.Name)
	if id, boot, err := parseName(asker.Name); err == nil && asker.Gossip == own.Gossip && id != g.config.ID {
		g.twins.record(Twin{ID: id, Boot: boot, Address: asker.Gossip}, true, time.Now())
	}
	if b, err := g.config.sealIntroduction(own, boundAnswer); err == nil {
		_, _ = conn.Write(b) // if this fails, the asker sees the connection end
	}
}

// knowsRun reports whether the run with the given name is a member or is missing.
func (r *roster) knowsRun(name string) bool {
	id, boot, err := parseName(name)
	if err != nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	_, alive := r.findRun(id, boot)
	gone, ok := r.gone[id]
	return alive || ok && gone.Boot == boot
}

// gossipKeys returns the keys that encrypt gossip, the one in use first.
func (c Config) gossipKeys() [][]byte {
	switch {
	case c.Keyring != nil:
		return c.Keyring.ring.GetKeys()
	case len(c.SecretKey) > 0:
		return [][]byte{c.SecretKey}
	}
	return nil
}

// sealIntroduction returns i with a length prefix. It encrypts i if gossip is encrypted.
func (c Config) sealIntroduction(i introduction, bound string) ([]byte, error) {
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
		b = box.Seal(nonce, nonce, b, []byte(bound))
	}
	return append(binary.BigEndian.AppendUint16(nil, uint16(len(b))), b...), nil
}

// unsealIntroduction reads the result of sealIntroduction.
func (c Config) unsealIntroduction(r io.Reader, bound string) (i introduction, err error) {
	var size [2]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return i, err
	}
	n := binary.BigEndian.Uint16(size[:])
	if n > introduceMost {
		return i, fmt.Errorf("%d bytes: expected at most %d", n, introduceMost)
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return i, err
	}
	if decrypted, err := decryptAny(c.gossipKeys(), b, bound); err == nil {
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

// decryptAny decrypts b with whichever of the keys fits.
func decryptAny(keys [][]byte, b []byte, bound string) ([]byte, error) {
	for _, key := range keys {
		box, err := newAEAD(key)
		if err != nil {
			return nil, err
		}
		if len(b) < box.NonceSize() {
			break
		}
		if open, err := box.Open(nil, b[:box.NonceSize()], b[box.NonceSize():], []byte(bound)); err == nil {
			return open, nil
		}
	}
	return nil, errors.New("not encrypted with any of this node's keys")
}

// routeStreams passes incoming streams to memberlist until ctx ends. Streams that begin with an introduction go to
// answer instead.
func (w *wire) routeStreams(ctx context.Context, answer func(io.Reader, net.Conn)) {
	for {
		select {
		case <-ctx.Done():
			return
		case conn := <-w.NodeAwareTransport.StreamCh():
			select {
			case w.streams <- &introConn{Conn: conn, answer: answer}:
			case <-ctx.Done():
				conn.Close()
				return
			}
		}
	}
}

// StreamCh returns the channel from which memberlist takes its streams.
func (w *wire) StreamCh() <-chan net.Conn { return w.streams }

// An introConn is an incoming stream. If the stream begins with an introduction, the introConn passes it to answer, and
// memberlist reads an empty stream.
type introConn struct {
	net.Conn
	answer func(io.Reader, net.Conn)
	heard  bool // the first byte has been read; only one goroutine reads
	over   bool
}

func (c *introConn) Read(b []byte) (int, error) {
	if c.over {
		return 0, io.EOF
	}
	n, err := c.Conn.Read(b)
	if c.heard || n == 0 {
		return n, err
	}
	c.heard = true
	if b[0] != introduceMark {
		return n, err
	}
	c.over = true
	c.answer(io.MultiReader(bytes.NewReader(b[1:n]), c.Conn), c.Conn)
	return 0, io.EOF
}
