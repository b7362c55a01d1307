package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/noriahq/noria/transport/socket"
)

// A respServer is a service that callers ask over Redis' protocol. All are asked by the same small client, so that the
// results show the services and not a client library.
type respServer struct {
	addrs   []string // callers are spread over them
	command []string // words of a check; keyWord stands for any key
	allowed string   // first line of the answer's array if the check is allowed
}

// keyWord equals key(0), and has the same length as every other key.
const keyWord = "tenant:0000/user:0000000"

// load runs the job j on the given keys. See the function load.
func (s *respServer) load(ctx context.Context, j job, keys []string, others []int) (loaded, error) {
	all := newCallers(j, func(int, limit) ask { return nil }, keys) // they have pipes instead
	for i, c := range all {
		p, err := s.dial(ctx, j.First+i, j.atOnce())
		if err != nil {
			return loaded{}, err
		}
		defer p.Close()
		c.pipe = p
	}
	return all.load(ctx, j, others)
}

// prime checks every key once. It begins again if a check fails, because the nodes of a new fleet may not be
// connected yet.
func (s *respServer) prime(ctx context.Context, keys []string) error {
	return retry(ctx, func() error {
		p, err := s.dial(ctx, 0, 1)
		if err != nil {
			return err
		}
		defer p.Close()
		for i := range keys {
			if err := p.send(keys[i : i+1]); err != nil {
				return err
			}
			switch allowed, err := p.answer(); {
			case err != nil:
				return err
			case !allowed:
				return errDenied
			}
		}
		return nil
	})
}

// A pipe is a caller's connection. It ends with ctx.
type pipe struct {
	net.Conn
	stop          func() bool // forgets the context
	in            *bufio.Reader
	out           []byte
	keys          []string // to ask about next
	before, after string   // text of a command before and after its key
	allowed       string
}

// dial opens the connection of the caller with the given number, which sends n commands at once.
func (s *respServer) dial(ctx context.Context, caller, n int) (*pipe, error) {
	conn, err := (&net.Dialer{Timeout: patience}).DialContext(ctx, "tcp", s.addrs[caller%len(s.addrs)])
	if err != nil {
		return nil, err
	}
	conn = socket.Direct(conn)
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() }) // its caller sees the error
	p := &pipe{Conn: conn, stop: stop, in: bufio.NewReader(conn), keys: make([]string, n), allowed: s.allowed}
	text := fmt.Sprintf("*%d\r\n", len(s.command))
	for _, w := range s.command {
		text += fmt.Sprintf("$%d\r\n%s\r\n", len(w), w)
	}
	p.before, p.after, _ = strings.Cut(text, keyWord)
	return p, nil
}

// Close implements net.Conn.
func (p *pipe) Close() error {
	p.stop()
	return p.Conn.Close()
}

// ask fills p.keys with keys that c picks, sends one command for each of them, and counts the answers.
func (p *pipe) ask(c *caller) {
	for i := range p.keys {
		p.keys[i] = c.pickKey()
	}
	err := p.send(p.keys)
	for range p.keys {
		allowed := false
		if err == nil {
			allowed, err = p.answer()
		}
		c.count(allowed, err)
		if errors.Is(err, errAnswer) {
			err = nil // the connection still works
		}
	}
}

// send sends one command for each of keys.
func (p *pipe) send(keys []string) error {
	p.out = p.out[:0]
	for _, k := range keys {
		p.out = append(append(append(p.out, p.before...), k...), p.after...)
	}
	_, err := p.Write(p.out)
	return err
}

// errAnswer is wrapped by errors that a service has answered.
var errAnswer = errors.New("answered")

// answer reads an answer, which is an array of up to nine integers, and reports whether the check was allowed.
func (p *pipe) answer() (allowed bool, err error) {
	line, err := p.in.ReadSlice('\n')
	switch {
	case err != nil:
		return false, err
	case line[0] != '*' || len(line) != len("*5\r\n"):
		return false, fmt.Errorf("%w %q", errAnswer, line)
	}
	for i := range int(line[1] - '0') {
		if line, err = p.in.ReadSlice('\n'); err != nil {
			return false, err
		}
		allowed = allowed || i == 0 && string(line) == p.allowed
	}
	return allowed, nil
}
