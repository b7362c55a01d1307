package discover_test

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/miekg/dns"

	"github.com/noriahq/noria/internal/discover"
)

// A zone is a test DNS server.
type zone struct {
	addr string

	mu      sync.Mutex
	records map[string][]string // by name and type; guarded by mu
	fail    bool                // return SERVFAIL; guarded by mu
	queries int                 // guarded by mu
}

func serve(t *testing.T) *zone {
	t.Helper()
	packets, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	z := &zone{addr: packets.LocalAddr().String(), records: map[string][]string{}}
	up := make(chan struct{})
	s := &dns.Server{PacketConn: packets, Handler: z, NotifyStartedFunc: func() { close(up) }}
	ended := make(chan error, 1)
	go func() { ended <- s.ActivateAndServe() }()
	<-up
	t.Cleanup(func() {
		_ = s.Shutdown()
		<-ended
	})
	return z
}

// set replaces the records of a name and type. data is in the format of a zone file.
func (z *zone) set(name, kind string, data ...string) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.records[name+" "+kind] = data
}

// ServeDNS implements dns.Handler.
func (z *zone) ServeDNS(w dns.ResponseWriter, q *dns.Msg) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.queries++
	m := new(dns.Msg).SetReply(q)
	m.Authoritative = true
	name, kind := q.Question[0].Name, dns.TypeToString[q.Question[0].Qtype]
	known := false
	for k := range z.records {
		known = known || strings.HasPrefix(k, name+" ")
	}
	switch {
	case z.fail:
		m.Rcode = dns.RcodeServerFailure
	case !known:
		m.Rcode = dns.RcodeNameError
	}
	for _, data := range z.records[name+" "+kind] {
		rr, err := dns.NewRR(name + " 5 IN " + kind + " " + data)
		if err != nil {
			panic(err)
		}
		m.Answer = append(m.Answer, rr)
	}
	_ = w.WriteMsg(m)
}

func finder(t *testing.T, z *zone, sources ...string) *discover.Finder {
	t.Helper()
	var parsed []discover.Source
	for _, s := range sources {
		p, err := discover.Parse(s)
		if err != nil {
			t.Fatal(err)
		}
		parsed = append(parsed, p)
	}
	return discover.New(z.addr, parsed...)
}

// want checks the result of Find: the addresses, and a part of the error, or "" for none.
func want(t *testing.T, f *discover.Finder, wrong string, addrs ...string) {
	t.Helper()
	got, err := f.Find(t.Context())
	slices.Sort(got)
	if diff := cmp.Diff(addrs, got); diff != "" {
		t.Errorf("Find (-want +got):\n%s", diff)
	}
	if (err == nil) != (wrong == "") || err != nil && !strings.Contains(err.Error(), wrong) {
		t.Errorf("Find: %v, want %q", err, wrong)
	}
}

func TestAddressRecordsAreNotCached(t *testing.T) {
	z := serve(t)
	f := finder(t, z, "dns://noria.example.:7946")
	want(t, f, "dns://noria.example.:7946: the name has no addresses yet")
	z.set("noria.example.", "A", "10.0.0.1", "10.0.0.2")
	want(t, f, "", "10.0.0.1:7946", "10.0.0.2:7946")
	z.set("noria.example.", "AAAA", "fd00::3")
	z.set("noria.example.", "A", "10.0.0.2")
	want(t, f, "", "10.0.0.2:7946", "[fd00::3]:7946")
	z.set("noria.example.", "A")
	z.set("noria.example.", "AAAA")
	want(t, f, "the name has no addresses yet")
}

func TestSRVRecords(t *testing.T) {
	z := serve(t)
	f := finder(t, z, "srv://_gossip._tcp.noria.example.")
	want(t, f, "srv://_gossip._tcp.noria.example.: the name has no SRV records yet")
	z.set("_gossip._tcp.noria.example.", "SRV", "0 50 7001 a.noria.example.", "0 50 7002 b.noria.example.")
	want(t, f, "none of the 2 hosts in its records has an address")
	z.set("b.noria.example.", "A", "10.0.0.2")
	want(t, f, "", "10.0.0.2:7002")
	z.set("a.noria.example.", "A", "10.0.0.1")
	want(t, f, "", "10.0.0.1:7001", "10.0.0.2:7002")
}

// A file is read again by each call. An error names the line, and the other sources are still used.
func TestFile(t *testing.T) {
	z := serve(t)
	z.set("noria.example.", "A", "10.0.0.9")
	path := filepath.Join(t.TempDir(), "nodes")
	write := func(text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f := finder(t, z, "file://"+path, "10.0.0.8:7946")
	want(t, f, "no such file", "10.0.0.8:7946")
	write("")
	want(t, f, "lists no nodes yet", "10.0.0.8:7946")
	write("# the nodes\n10.0.0.1:7946\r\n\n  host.example:7947  \ndns://noria.example.:7946\n10.0.0.1:7946")
	want(t, f, "", "10.0.0.1:7946", "10.0.0.8:7946", "10.0.0.9:7946", "host.example:7947")
	for _, text := range []string{
		"\uFEFF10.0.0.1:7946\r\n",
		"10.0.0.1:7946 # rack 1\r\n\t# 10.0.0.2:7946\r\n",
		"\xff\xfe" + strings.Join(strings.Split("10.0.0.1:7946\r\n", ""), "\x00") + "\x00", // UTF-16LE
		"\xfe\xff\x00" + strings.Join(strings.Split("10.0.0.1:7946 # a", ""), "\x00"),      // UTF-16BE
	} {
		write(text)
		want(t, f, "", "10.0.0.1:7946", "10.0.0.8:7946")
	}
	for text, wrong := range map[string]string{
		"10.0.0.1:7946\n10.0.0.2\n":       `line 2: invalid discovery address: "10.0.0.2", expected HOST:PORT: missing port`,
		"file:///other\n":                 "a file cannot include another file",
		strings.Repeat("a:1\n", 1001):     "line 1001: more than 1000 addresses",
		strings.Repeat("#\n", 200_000):    "more than 307200 bytes",
		"dns://unknown.example.:7946\n":   "dns://unknown.example.:7946: the name has no addresses yet",
		"\x00\xff\n":                      "line 1",
		strings.Repeat("x", 5000) + ":1x": "line 1",
	} {
		write(text)
		want(t, f, wrong, "10.0.0.8:7946")
	}
}

func TestServerFailureAndCancellation(t *testing.T) {
	z := serve(t)
	f := finder(t, z, "dns://noria.example.:7946", "srv://_gossip._tcp.noria.example.")
	z.mu.Lock()
	z.fail = true
	z.mu.Unlock()
	_, err := f.Find(t.Context())
	if err == nil || strings.Count(err.Error(), "DNS error: ") != 2 {
		t.Errorf("Find: %v, want twice that the server fails", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if got, err := f.Find(ctx); got != nil || !errors.Is(err, context.Canceled) {
		t.Errorf("Find with an ended context = %v, %v", got, err)
	}
}

func TestParse(t *testing.T) {
	for s, wrong := range map[string]string{
		"a.example:7946":       "",
		"[fd00::1]:7946":       "",
		"dns://a.example:7946": "",
		"srv://_gossip._tcp.noria.default.svc.cluster.local": "",
		"file:///etc/noria/nodes":                            "",
		"file://nodes":                                       "",
		"":                                                   "expected HOST:PORT",
		"a.example":                                          "missing port",
		":7946":                                              `"" is not a valid host`,
		"a:0":                                                `port "0" is not between 1 and 65535`,
		"a:99999":                                            `port "99999" is not`,
		"dns://a.example":                                    "expected dns://NAME:PORT",
		"dns://:7946":                                        "expected dns://NAME:PORT",
		"dns+a://b:1":                                        "expected dns://, srv://, file:// or plain HOST:PORT",
		"http://a:1":                                         "starts with http://",
		"dns://user:secret@a:1":                              "must not contain a username or password",
		"secret@a:1":                                         "must not contain a username or password",
		"file:///etc/a@b":                                    "",
		"srv://":                                             "expected srv://_SERVICE",
		"srv://_gossip._tcp.a:7946":                          "the SRV records supply the port",
		"file://":                                            "expected file://PATH",
	} {
		got, err := discover.Parse(s)
		switch {
		case wrong == "" && (err != nil || got.String() != s):
			t.Errorf("Parse(%q) = %v, %v, want itself", s, got, err)
		case wrong != "" && (!errors.Is(err, discover.ErrSource) || !strings.Contains(err.Error(), wrong)):
			t.Errorf("Parse(%q): %v, want an ErrSource with %q", s, err, wrong)
		case wrong != "" && strings.Contains(err.Error(), "secret"):
			t.Errorf("Parse(%q) shows a password: %v", s, err)
		}
	}
}

// Parsed sources round-trip through String.
func FuzzParse(f *testing.F) {
	for _, s := range []string{"a:1", "dns://a:1", "srv://_a._b.c", "file:///a", "[::1]:1", "x://"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		got, err := discover.Parse(s)
		if err != nil {
			return
		}
		if again, err := discover.Parse(got.String()); err != nil || again != got {
			t.Errorf("Parse(%q) is %v, read again %v, %v", s, got, again, err)
		}
	})
}

func TestFindIsCapped(t *testing.T) {
	path := filepath.Join(t.TempDir(), "nodes")
	var text strings.Builder
	for i := range discover.MaxAddrs {
		text.WriteString("10.1." + strconv.Itoa(i/256) + "." + strconv.Itoa(i%256) + ":7946\n")
	}
	if err := os.WriteFile(path, []byte(text.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	f := finder(t, serve(t), "file://"+path, "10.0.0.8:7946")
	if got, err := f.Find(t.Context()); len(got) != discover.MaxAddrs || err != nil {
		t.Errorf("Find returns %d addresses, %v, want %d", len(got), err, discover.MaxAddrs)
	}
}
