package gossip_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	stdlog "log"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/memberlist"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

func testKey(n int) []byte { return bytes.Repeat([]byte{byte(n)}, 32) }

func ids(keys ...[]byte) []string {
	var all []string
	for _, k := range keys {
		all = append(all, gossip.KeyID(k))
	}
	return all
}

func TestKeyringChangesOnlyAfterSave(t *testing.T) {
	one, two := testKey(1), testKey(2)
	var saved [][]byte
	var full error
	k, err := gossip.NewKeyring([][]byte{one}, func(keys [][]byte) error {
		if full == nil {
			saved = keys
		}
		return full
	})
	if err != nil {
		t.Fatal(err)
	}
	step := func(what string, err error, want ...[]byte) {
		t.Helper()
		if err != nil {
			t.Errorf("%s: %v", what, err)
		}
		if diff := cmp.Diff(ids(want...), k.IDs()); diff != "" {
			t.Errorf("%s (-want +got):\n%s", what, diff)
		}
		if diff := cmp.Diff(ids(want...), ids(saved...)); saved != nil && diff != "" {
			t.Errorf("%s: saved (-want +got):\n%s", what, diff)
		}
	}
	step("Install", k.Install(two), one, two)
	step("Install again", k.Install(two), one, two)
	step("Use", k.Use(gossip.KeyID(two)), two, one)
	if err := k.Remove(gossip.KeyID(two)); !errors.Is(err, gossip.ErrKey) {
		t.Errorf("Remove of the key in use returns %v", err)
	}
	if err := k.Use(gossip.KeyID(testKey(3))); !errors.Is(err, gossip.ErrKey) {
		t.Errorf("Use of a key that is not there returns %v", err)
	}
	if err := k.Install([]byte("short")); !errors.Is(err, gossip.ErrKey) {
		t.Errorf("Install of 5 bytes returns %v", err)
	}
	full = errors.New("disk full")
	for what, err := range map[string]error{
		"Install": k.Install(testKey(3)), "Use": k.Use(gossip.KeyID(one)), "Remove": k.Remove(gossip.KeyID(one)),
	} {
		if !errors.Is(err, full) {
			t.Errorf("%s that cannot be saved returns %v", what, err)
		}
	}
	step("what cannot be saved", nil, two, one)
	full = nil
	step("Remove", k.Remove(gossip.KeyID(one)), two)
	step("Remove again", k.Remove(gossip.KeyID(one)), two)
	saved = nil
	changed, err := k.Reload(func() ([][]byte, error) { return [][]byte{testKey(4), two}, nil })
	step("Reload", err, testKey(4), two)
	again, err := k.Reload(func() ([][]byte, error) { return [][]byte{testKey(4), two}, nil })
	step("Reload again", err, testKey(4), two)
	if _, err := k.Reload(func() ([][]byte, error) { return nil, nil }); !changed || again || !errors.Is(err, gossip.ErrKey) {
		t.Errorf("Reload says that keys changed: %v, and %v the second time; of none it returns %v", changed, again, err)
	}
	for n := range gossip.MaxKeys {
		err = k.Install(testKey(100 + n))
	}
	if !errors.Is(err, gossip.ErrKey) || len(k.IDs()) != gossip.MaxKeys {
		t.Errorf("Install of too many keys returns %v, and there are %d", err, len(k.IDs()))
	}
}

func TestParseKeysErrorsOmitContent(t *testing.T) {
	good := strings.TrimSpace(string(gossip.FormatKeys([][]byte{testKey(1)})))
	for text, want := range map[string]string{
		"":                             "no key found",
		"# " + good:                    "no key found",
		good + "\n" + good:             "line 2: invalid gossip key: duplicate key",
		good + "\n\nsecretsecret":      "line 3: invalid gossip key: it has 9 bytes",
		"not base64 secretsecret":      "line 1: invalid gossip key: not base64",
		strings.Repeat("#\n", 1<<15+1): "more than",
	} {
		keys, err := gossip.ParseKeys([]byte(text))
		if !errors.Is(err, gossip.ErrKey) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secretsecret") {
			t.Errorf("ParseKeys(%.40q) = %v, %v; want %q", text, keys, err, want)
		}
	}
	if keys, err := gossip.ParseKeys([]byte("# the key\r\n\n " + good + "\r\n")); err != nil || len(keys) != 1 ||
		!bytes.Equal(keys[0], testKey(1)) {
		t.Errorf("ParseKeys = %v, %v", keys, err)
	}
}

// Keys round-trip, and errors never quote the file.
func FuzzParseKeys(f *testing.F) {
	f.Add([]byte("AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=\n# x\n"))
	f.Add([]byte("AQEBAQEBAQEBAQEBAQEBAQ==\r\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		keys, err := gossip.ParseKeys(b)
		if err != nil {
			for line := range bytes.Lines(b) {
				if word := bytes.TrimSpace(line); len(word) > 20 && bytes.Contains([]byte(err.Error()), word) {
					t.Errorf("ParseKeys leaks a line: %v", err)
				}
			}
			return
		}
		again, err := gossip.ParseKeys(gossip.FormatKeys(keys))
		if diff := cmp.Diff(keys, again); err != nil || diff != "" {
			t.Errorf("ParseKeys(FormatKeys) = %v (-want +got):\n%s", err, diff)
		}
		if _, err := gossip.NewKeyring(keys, nil); err != nil {
			t.Errorf("NewKeyring: %v", err)
		}
	})
}

// A tap is a proxy that records traffic.
type tap struct {
	net.Listener
	mu   sync.Mutex
	read bytes.Buffer // guarded by mu
}

func newTap(t *testing.T, addr string) *tap {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	p := &tap{Listener: l}
	go func() {
		for {
			from, err := l.Accept()
			if err != nil {
				return
			}
			to, err := net.Dial("tcp", addr)
			if err != nil {
				from.Close()
				return
			}
			pass := func(to, from net.Conn) {
				_, _ = io.Copy(io.MultiWriter(to, p), from)
				to.Close()
			}
			go pass(to, from)
			go pass(from, to)
		}
	}()
	return p
}

// Write records forwarded bytes.
func (p *tap) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.read.Write(b)
}

func (p *tap) recorded(text string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return bytes.Contains(p.read.Bytes(), []byte(text))
}

// Without the key, a node cannot read traffic, join or ping. The unencrypted case is the control.
func TestEncryptedSockets(t *testing.T) {
	testtier.Realtime(t)
	for _, encrypted := range []bool{true, false} {
		t.Run(fmt.Sprintf("encrypted=%v", encrypted), func(t *testing.T) {
			with := func(n int) func(*gossip.Config) {
				return func(c *gossip.Config) {
					c.Boot = 7
					if n > 0 {
						c.Keyring, _ = gossip.NewKeyring([][]byte{testKey(n)}, nil)
					}
				}
			}
			key := map[bool]int{true: 1}[encrypted]
			a, b := startOnSocket(t, "anna-the-first", with(key)), startOnSocket(t, "berta-the-second", with(key))
			wire := newTap(t, a.Addr())
			if n, err := b.Join(t.Context(), []string{wire.Addr().String()}); n != 1 || err != nil {
				t.Fatalf("Join = %d, %v", n, err)
			}
			waitForSet(t, a, "anna-the-first", "berta-the-second")
			if got := wire.recorded("berta-the-second") || wire.recorded("anna-the-first"); got == encrypted {
				t.Errorf("names can be read on the wire: %v", got)
			}
			for n, want := range map[int]string{0: "this node has none", 2: "encrypted with another key"} {
				c := startOnSocket(t, "carla", with(n))
				joined, err := c.Join(t.Context(), []string{a.Addr()})
				if encrypted && (joined != 0 || err == nil || !strings.Contains(err.Error(), want) || len(c.Members()) != 1) {
					t.Errorf("without the key Join = %d, %v, want %q; it knows %v", joined, err, want, c.Members())
				}
				if !encrypted && n == 0 && joined != 1 {
					t.Errorf("Join = %d, %v, and nobody has a key", joined, err)
				}
			}
			if got := acksPlaintextPing(t, "anna-the-first", 7, a.Addr()); got == encrypted {
				t.Errorf("plaintext ping acknowledged: %v", got)
			}
		})
	}
}

func acksPlaintextPing(t *testing.T, id ring.Member, boot uint64, addr string) bool {
	t.Helper()
	c := memberlist.DefaultLocalConfig()
	c.BindAddr, c.BindPort, c.Logger = "127.0.0.1", 0, stdlog.New(io.Discard, "", 0)
	m, err := memberlist.Create(c)
	if err != nil {
		t.Fatal(err)
	}
	defer m.Shutdown()
	to, err := net.ResolveUDPAddr("udp", addr)
	if err != nil {
		t.Fatal(err)
	}
	_, err = m.Ping(gossip.NameOf(id, boot), to)
	return err == nil
}
