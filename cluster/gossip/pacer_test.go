package gossip

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

// Without news memberlist gossips once a second. From the first news on it gossips every Config.GossipInterval. Without
// other members it neither gossips nor probes. While its owner hears from all members, it rarely probes.
func TestPacer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const gossip, probe = 50 * time.Millisecond, 350 * time.Millisecond
		both := tickers{probe: time.NewTicker(probe), gossip: time.NewTicker(gossip)}
		defer both.probe.Stop()
		defer both.gossip.Stop()
		var alone atomic.Bool
		p := &pacer{interval: gossip, probeInterval: probe, isAlone: alone.Load}
		p.onNews() // nothing to do before start
		p.start(both)
		defer p.stop()
		expect := func(when string, during time.Duration, gossips, probes int) {
			t.Helper()
			g, b := 0, 0
			for end := time.After(during); end != nil; {
				select {
				case <-both.gossip.C:
					g++
				case <-both.probe.C:
					b++
				case <-end:
					end = nil
				}
			}
			if g != gossips || b != probes {
				t.Errorf("%s: gossiped %d times and probed %d times in %v, want %d and %d", when, g, b, during, gossips, probes)
			}
		}
		expect("at first", 1010*time.Millisecond, 20, 2)
		expect("without news", 10*time.Second, 10, 29)
		p.onNews()
		expect("with news", 1010*time.Millisecond, 20, 3)
		p.setHeard(true)
		expect("heard for a moment", heardTime, 3, 8)
		p.setHeard(true)
		expect("heard for long", 30010*time.Millisecond, 30, 3)
		p.setHeard(false)
		expect("a member is silent", 6*time.Millisecond, 0, 1)
		p.setHeard(false)
		expect("it stays silent", 1060*time.Millisecond, 1, 3)
		p.setHeard(true)
		time.Sleep(heardTime)
		p.setHeard(true)
		p.onNews()
		p.setHeard(true)
		expect("heard, with news", 1010*time.Millisecond, 20, 2)
		p.setHeard(false)
		alone.Store(true)
		p.onNews() // the others have left
		time.Sleep(1100 * time.Millisecond)
		expect("alone", 30*time.Second, 3, 3)
		p.onNews()
		expect("not alone any more", 1010*time.Millisecond, 20, 2)
	})
}

// The pacer finds memberlist's tickers. If this fails with a new version of memberlist, look for another way to slow it
// down.
func TestTickersOf(t *testing.T) {
	config := memberlist.DefaultLocalConfig()
	config.Transport = new(memberlist.MockNetwork).NewTransport("a")
	list, err := memberlist.Create(config)
	if err != nil {
		t.Fatal(err)
	}
	defer list.Shutdown()
	if got := tickersOf(list); got.probe == nil || got.gossip == nil {
		t.Errorf("tickers are %v, want two", got)
	}
}

// carriesNews also recognizes the contents of encrypted packets.
func TestCarriesNews(t *testing.T) {
	for packet, want := range map[string]bool{
		"": false, "\x00ping": false, "\x01ask": false, "\x02ack": false, "\x0bnack": false, "\x0c1234\x00ping": false,
		"\x03suspect": true, "\x07several": true, "\x0c1234\x04alive": true, "\xf4label": true,
	} {
		if got := (Config{}).carriesNews([]byte(packet)); got != want {
			t.Errorf("carriesNews(%q) = %v, want %v", packet, got, want)
		}
		key := []byte("0123456789abcdef")
		box, err := newAEAD(key)
		if err != nil {
			t.Fatal(err)
		}
		nonce := make([]byte, box.NonceSize())
		sealed := append([]byte{1}, box.Seal(nonce, nonce, []byte(packet), nil)...)
		if got := (Config{SecretKey: key}).carriesNews(sealed); got != want {
			t.Errorf("encrypted, carriesNews(%q) = %v, want %v", packet, got, want)
		}
	}
}
