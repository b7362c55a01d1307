package gossip

import (
	"bytes"
	"log/slog"
	"testing"
)

// A wildcard bind advertises the peer address's host, unless it is loopback.
func TestAdvertised(t *testing.T) {
	for _, c := range []struct{ bind, advertise, peer, want string }{
		{"0.0.0.0:7946", "", "192.168.56.11:7947", "192.168.56.11:0"},
		{"[::]:7946", "", "[fd00:5::11]:7947", "[fd00:5::11]:0"},
		{":7946", "", "[::ffff:203.0.113.11]:7947", "203.0.113.11:0"},
		{"0.0.0.0:7946", "10.0.0.1:9", "192.168.56.11:7947", "10.0.0.1:9"},
		{"10.0.0.2:7946", "", "192.168.56.11:7947", ""},
		{"0.0.0.0:7946", "", "127.0.0.1:7947", ""},
		{"0.0.0.0:7946", "", "localhost:7947", ""},
	} {
		config := Config{
			Bind: c.bind, Advertise: c.advertise, PeerAddr: c.peer, Near: []string{"127.0.0.1:7946"}, Logger: slog.New(slog.DiscardHandler),
		}
		if got := config.advertiseAddr(); got != c.want {
			t.Errorf("%+v: advertises %q", c, got)
		}
	}
}

// Decryption needs the key, and a request is not accepted as a response.
func TestHandshakeEncryption(t *testing.T) {
	old, key := bytes.Repeat([]byte{1}, 16), bytes.Repeat([]byte{2}, 32)
	ring, err := NewKeyring([][]byte{key, old}, nil)
	if err != nil {
		t.Fatal(err)
	}
	sent := handshake{Name: "a/1", Gossip: "10.0.0.1:7946", Members: 3, Knows: true}
	for _, c := range []struct {
		from, to Config
		aad      string
		want     bool
	}{
		{Config{}, Config{}, requestAAD, true},
		{Config{SecretKey: old}, Config{Keyring: ring}, requestAAD, true},
		{Config{SecretKey: old}, Config{SecretKey: key}, requestAAD, false},
		{Config{SecretKey: old}, Config{SecretKey: old}, responseAAD, false},
		{Config{}, Config{SecretKey: old}, requestAAD, false},
		{Config{SecretKey: old}, Config{}, requestAAD, false},
	} {
		b, err := c.from.sealHandshake(sent, requestAAD)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := c.to.unsealHandshake(bytes.NewReader(b), c.aad); (err == nil && got == sent) != c.want {
			t.Errorf("read %+v, %v; want it to be read: %v", got, err, c.want)
		}
	}
}

// Any input yields a handshake with a valid node name, or an error.
func FuzzIntroduction(f *testing.F) {
	whole, err := Config{}.sealHandshake(handshake{Name: "a/1", Gossip: "10.0.0.1:7946", Members: 1}, requestAAD)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(whole)
	f.Add([]byte{0xff, 0xff, '{'})
	f.Add([]byte{0, 2, '{', '}'})
	f.Fuzz(func(t *testing.T, b []byte) {
		i, err := Config{}.unsealHandshake(bytes.NewReader(b), requestAAD)
		if _, _, bad := parseName(i.Name); err == nil && bad != nil {
			t.Errorf("%q was read as %+v: %v", b, i, bad)
		}
		_, _ = Config{SecretKey: make([]byte, 16)}.unsealHandshake(bytes.NewReader(b), requestAAD) // must not panic
	})
}

// Gossip and handshakes decrypt with memberlist's copy of the keys, so a removed key must leave that too.
func TestRemovedKeyNoLongerDecrypts(t *testing.T) {
	key, old := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32)
	k, err := NewKeyring([][]byte{key, old}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := k.Remove(KeyID(old)); err != nil {
		t.Fatal(err)
	}
	if got := k.ring.GetKeys(); len(got) != 1 || !bytes.Equal(got[0], key) {
		t.Errorf("memberlist has the keys %x, want only %x", got, key)
	}
}
