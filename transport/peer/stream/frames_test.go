//go:build !purego

package stream

import (
	"bytes"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

// startClient writes the first bytes of a client that uses Open, and returns a framer for the rest.
func startClient(w io.Writer) *http2.Framer {
	io.WriteString(w, http2.ClientPreface)
	f := http2.NewFramer(w, nil)
	f.AllowIllegalWrites = true
	f.WriteSettings(http2.Setting{ID: alone, Val: 1})
	return f
}

func call(f *http2.Framer) { writeHeaders(f, false, ":method", "POST", ":path", method) }

// clientBytes returns the bytes that a client sends. The function say writes the client's frames.
func clientBytes(say func(*http2.Framer)) []byte {
	var b bytes.Buffer
	say(startClient(&b))
	return b.Bytes()
}

// acceptAll accepts a client and returns the messages that it sends until its stream ends.
func acceptAll(conn net.Conn) (messages []string, err error) {
	c, _, err := Accept(conn, config())
	if c == nil {
		return nil, err
	}
	defer c.Abort(errGone)
	return receiveAll(c)
}

// receiveAll returns the messages until the stream ends, and the error with which it ends.
func receiveAll(c *Conn) (messages []string, err error) {
	for {
		b, err := c.Receive()
		if err != nil {
			return messages, err
		}
		messages = append(messages, string(b))
	}
}

// Frames that HTTP/2 allows between the parts of a message do not change the message.
func TestFrames(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		client, server := pipe(t, 1<<16)
		defer client.Close()
		client.Write(clientBytes(func(f *http2.Framer) {
			f.WritePing(false, [8]byte{1})
			call(f)
			f.WriteData(1, false, nil)
			f.WriteData(1, false, []byte{0, 0})
			f.WriteRawFrame(0xbe, 0xff, 1, []byte("an unknown frame"))
			f.WriteDataPadded(1, false, []byte{0, 0, 3, 'a'}, make([]byte, 200))
			f.WriteSettings(http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: 1}, http2.Setting{ID: 0xbeef, Val: 1})
			f.WritePriority(1, http2.PriorityParam{Weight: 1})
			f.WriteGoAway(0, http2.ErrCodeNo, nil)
			f.WriteData(1, false, []byte{'b'})
			f.WriteWindowUpdate(1, 1)
			f.WriteData(1, true, []byte{'c', 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 'd'})
		}))
		c, _, err := Accept(server, config())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Abort(errGone)
		if got, err := receiveAll(c); strings.Join(got, ",") != "abc,,d" || err != io.EOF { //nolint:errorlint // the sentinel is returned unwrapped
			t.Errorf("received %q and %v, want abc, an empty message, d and EOF", got, err)
		}
		if want := uint32(2 + 205 + 1 + 12); c.taken != want {
			t.Errorf("%d bytes of the windows were used, want %d with the padding", c.taken, want)
		}
	})
}

// A client that breaks the protocol gets an error with the reason at once.
func TestGarbage(t *testing.T) {
	for name, say := range map[string]func(*http2.Framer){
		"sent data before calling":   func(f *http2.Framer) { f.WriteData(1, false, []byte{0}) },
		"specify no method":          func(f *http2.Framer) { writeHeaders(f, false, ":method", "GET", ":path", method) },
		"headers specify no":         func(f *http2.Framer) { call(f); call(f) },
		"more than 8192 bytes":       func(f *http2.Framer) { writeHeaders(f, false, ":path", strings.Repeat("x", maxHeaders)) },
		"for stream 3":               func(f *http2.Framer) { call(f); f.WriteData(3, false, nil) },
		"reset the stream: CANCEL":   func(f *http2.Framer) { call(f); f.WriteRSTStream(1, http2.ErrCodeCancel) },
		"has closed the connection":  func(f *http2.Framer) { call(f); f.WriteGoAway(0, http2.ErrCodeInternal, nil) },
		"PROTOCOL_ERROR":             func(f *http2.Framer) { f.WriteSettings(http2.Setting{ID: http2.SettingMaxFrameSize, Val: 1}) },
		"frame too large":            func(f *http2.Framer) { call(f); f.WriteData(1, false, make([]byte, portion+1)) },
		"unexpected EOF":             func(f *http2.Framer) { call(f); f.WriteData(1, false, []byte{0, 0, 0, 0, 1}) },
		"a message is compressed":    func(f *http2.Framer) { call(f); f.WriteData(1, false, []byte{1, 0, 0, 0, 1}) },
		"1048577 bytes is larger":    func(f *http2.Framer) { call(f); f.WriteData(1, false, []byte{0, 0, 0x10, 0, 1}) },
		"4294967295 bytes is larger": func(f *http2.Framer) { call(f); f.WriteData(1, false, []byte{0, 255, 255, 255, 255}) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				client, server := pipe(t, 1<<18)
				client.Write(clientBytes(say))
				began := time.Now()
				if name == "unexpected EOF" {
					client.Close()
				}
				if got, err := acceptAll(server); err == nil || !strings.Contains(err.Error(), name) || len(got) > 0 {
					t.Errorf("received %q and %v, want an error with %q", got, err, name)
				}
				if took := time.Since(began); took > 0 {
					t.Errorf("that took %v", took)
				}
				client.Close()
			})
		})
	}
}

// A client that demands answers without end and reads none is cut off before they fill the memory.
func TestDeaf(t *testing.T) {
	for name, more := range map[string]func(*http2.Framer) error{
		"pings":    func(f *http2.Framer) error { return f.WritePing(false, [8]byte{}) },
		"settings": func(f *http2.Framer) error { return f.WriteSettings() },
	} {
		for _, calls := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					client, server := pipe(t, 1<<10)
					defer client.Close()
					go func() {
						f := startClient(client)
						if calls {
							call(f)
						}
						for i := 0; i < 1e6 && more(f) == nil; i++ { // until the server closes the connection
						}
						client.Close()
					}()
					_, err := acceptAll(server)
					server.Close()
					if err != errDeaf { //nolint:errorlint // the sentinel is returned unwrapped
						t.Errorf("the stream ended with %v, want %v", err, errDeaf)
					}
				})
			})
		}
	}
}

// A ping that arrives during a Send is answered after that message, even if no other message follows.
func TestDue(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		client, server := pipe(t, 1<<10)
		defer client.Close()
		client.Write(clientBytes(func(f *http2.Framer) { call(f); f.WritePing(false, [8]byte{1}) }))
		c, _, err := Accept(server, config())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Abort(errGone)
		go c.Send(make([]byte, 10_000))
		synctest.Wait() // until Send waits for the client to read
		go c.Receive()
		synctest.Wait()
		began, f := time.Now(), http2.NewFramer(nil, client)
		for {
			frame, err := f.ReadFrame()
			if err != nil {
				t.Fatalf("the ping is not answered: %v", err)
			}
			if frame.Header().Type == http2.FramePing {
				break
			}
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("the ping is answered after %v", took)
		}
	})
}

// A client whose window is full ends its own stream and does not block the server.
func TestNoRoom(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		client, server := pipe(t, 1<<20)
		defer client.Close()
		client.Write(clientBytes(func(f *http2.Framer) {
			call(f)
			f.WriteWindowUpdate(0, 1<<20)
			f.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: firstWindow + 10})
			f.WriteData(1, false, make([]byte, prefix))
		}))
		c, _, err := Accept(server, config())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Abort(errGone)
		if err := c.Send(make([]byte, firstWindow-prefix)); err != nil {
			t.Errorf("Send into the first window: %v", err)
		}
		if _, err := c.Receive(); err != nil {
			t.Error(err)
		}
		if err := c.Send(make([]byte, 10-prefix)); err != nil {
			t.Errorf("Send into the larger window: %v", err)
		}
		if err := c.Send(nil); err != errNoRoom { //nolint:errorlint // the sentinel is returned unwrapped
			t.Errorf("Send into a full window: %v, want %v", err, errNoRoom)
		}
	})
}

// For a client that does not use Open, Accept returns a connection with every byte that the client has sent.
func TestOthers(t *testing.T) {
	var usual bytes.Buffer
	usual.WriteString(http2.ClientPreface)
	http2.NewFramer(&usual, nil).WriteSettings(http2.Setting{ID: http2.SettingEnablePush})
	for _, say := range []string{
		"", "x", "GET / HTTP/1.1\r\n\r\n", http2.ClientPreface, http2.ClientPreface + strings.Repeat("\xff", 100),
		usual.String(), usual.String() + strings.Repeat("x", 2*ahead), string(clientBytes(call))[:len(http2.ClientPreface)+header+5],
	} {
		client, server := pipe(t, 1<<20)
		io.WriteString(client, say)
		client.Close()
		c, other, err := Accept(server, config())
		if c != nil || err != nil {
			t.Fatalf("Accept of %.50q: %v, %v, want a connection", say, c, err)
		}
		if got, err := io.ReadAll(other); string(got) != say || err != nil {
			t.Errorf("the client sent %.50q, and the connection returns %.50q, %v", say, got, err)
		}
	}
}

// Receive returns a fitting status if the server does not speak gRPC or ends a stream without a status.
func TestOddServers(t *testing.T) {
	for _, test := range []struct {
		say  func(*http2.Framer)
		want codes.Code
	}{
		{func(f *http2.Framer) { writeHeaders(f, true, ":status", "404") }, codes.Unavailable},
		{func(f *http2.Framer) { writeHeaders(f, true, ":status", "200") }, codes.Unknown},
		{func(f *http2.Framer) { writeHeaders(f, true, ":status", "200", "grpc-status", "-1") }, codes.Unknown},
		{func(f *http2.Framer) { writeHeaders(f, false, ":status", "200"); f.WriteData(1, true, nil) }, codes.Internal},
	} {
		bubble.Test(t, func(t *testing.T) {
			client, server := pipe(t, 1<<16)
			defer server.Close()
			c := Open(client, "b", method, config())
			defer c.Abort(errGone)
			test.say(http2.NewFramer(server, nil))
			synctest.Wait()
			if _, err := c.Receive(); status.Code(err) != test.want {
				t.Errorf("Receive: %v, want %v", err, test.want)
			}
		})
	}
}
