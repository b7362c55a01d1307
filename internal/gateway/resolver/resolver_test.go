package resolver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

// lookupOf returns a Lookup that does what *state says: "servfail", "nxdomain", "hang", or a list of addresses.
func lookupOf(state *atomic.Value, calls *atomic.Int64) Lookup {
	return func(ctx context.Context, _ string) (found []netip.Addr, err error) {
		calls.Add(1)
		switch text := state.Load().(string); text {
		case "hang":
			<-ctx.Done()
			return nil, ctx.Err()
		case "servfail", "nxdomain":
			return nil, &net.DNSError{Err: text, IsNotFound: text == "nxdomain"}
		default:
			for a := range strings.FieldsSeq(text) {
				found = append(found, netip.MustParseAddr(a))
			}
			return found, nil
		}
	}
}

func TestOnlyNoSuchNameRemovesAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var state atomic.Value
		var calls atomic.Int64
		r := New(lookupOf(&state, &calls))
		for i, step := range []struct{ state, want string }{
			{"servfail", "[] true 0s"},
			{"10.0.0.1", "[10.0.0.1] false 0s"},
			{"10.0.0.2", "[10.0.0.2] false 0s"},
			{"servfail", "[10.0.0.2] true 0s"},
			{"nxdomain", "[] true 0s"},
			{"servfail", "[] true 0s"},
			{"10.0.0.3", "[10.0.0.3] false 0s"},
			{"", "[] true 0s"},
			{"hang", "[] true 5s"},
			{"10.0.0.4", "[10.0.0.4] false 0s"},
			{"hang", "[10.0.0.4] false 1s"},
		} {
			state.Store(step.state)
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			began := time.Now()
			found, err := r.Resolve(ctx, "a")
			cancel()
			if got := fmt.Sprint(found, err != nil, time.Since(began)); got != step.want {
				t.Errorf("step %d, %q: addresses, failure and wait are %s, want %s", i, step.state, got, step.want)
			}
			if step.want == "[] true 5s" {
				time.Sleep(lookupTimeout)
			}
		}
		began, before := time.Now(), calls.Load()
		if found, _ := r.Resolve(t.Context(), "a"); len(found) != 1 || time.Since(began) > 0 || calls.Load() > before {
			t.Errorf("during a slow lookup: %v after %v and %d more lookups", found, time.Since(began), calls.Load()-before)
		}
		time.Sleep(lookupTimeout)
	})
}

func TestHostsAreBounded(t *testing.T) {
	r := New(func(context.Context, string) ([]netip.Addr, error) { return nil, nil })
	for i := range maxHosts + 1 {
		_, _ = r.Resolve(t.Context(), fmt.Sprint(i))
	}
	if len(r.hosts) > maxHosts {
		t.Errorf("%d hosts", len(r.hosts))
	}
}

type fakeConn struct {
	net.Conn
	to     string
	closed *atomic.Int64
}

func (c fakeConn) Close() error {
	c.closed.Add(1)
	return nil
}

// Addresses that end in 1 connect, those in 2 refuse, those in 3 stay silent, and those in 4 connect after 400 ms.
func TestDialerTriesAllAddresses(t *testing.T) {
	for addresses, want := range map[string]string{
		"10.0.0.1 10.0.1.1":                 "10.0.0.1:80 after 0s",
		"10.0.0.2 ::ffff:10.0.0.1":          "10.0.0.1:80 after 0s",
		"10.0.0.3 10.0.1.3 10.0.0.1":        "10.0.0.1:80 after 600ms",
		"fd00::3 fd01::3 fd02::3 10.0.0.1":  "10.0.0.1:80 after 300ms",
		"fd00::2 fd01::1 10.0.0.2 10.0.0.1": "[fd01::1]:80 after 0s",
		"10.0.0.4 10.0.1.4":                 "10.0.0.4:80 after 400ms, 1 closed",
		"10.0.0.2 10.0.1.2 10.0.0.3":        "10.0.0.2:80 refused after 5s",
		"nxdomain":                          "dial tcp: lookup : nxdomain after 0s",
	} {
		synctest.Test(t, func(t *testing.T) {
			var state atomic.Value
			var closed, stale atomic.Int64
			state.Store(addresses)
			dial := New(lookupOf(&state, new(atomic.Int64))).Dialer(func(ctx context.Context, _, to string) (net.Conn, error) {
				switch host, _, _ := net.SplitHostPort(to); host[len(host)-1] {
				case '2':
					return nil, errors.New(to + " refused")
				case '3':
					<-ctx.Done()
					return nil, ctx.Err()
				case '4':
					time.Sleep(400 * time.Millisecond)
				}
				return fakeConn{to: to, closed: &closed}, nil
			}, 5*time.Second, func(string, error) { stale.Add(1) })
			describe := func(to string) string {
				began := time.Now()
				c, err := dial(t.Context(), "tcp", to)
				got := fmt.Sprint(err, " after ", time.Since(began))
				if err == nil {
					got = fmt.Sprint(c.(fakeConn).to, " after ", time.Since(began))
				}
				time.Sleep(time.Second)
				if n := closed.Swap(0); n > 0 {
					got += fmt.Sprint(", ", n, " closed")
				}
				return got
			}
			if got := describe("a:80"); got != want || stale.Load() != 0 {
				t.Errorf("%s: %s, want %s", addresses, got, want)
			}
			state.Store("servfail")
			if got := describe("a:80"); addresses != "nxdomain" && (got != want || stale.Load() != 1) {
				t.Errorf("%s, while DNS fails: %s with %d warnings, want %s", addresses, got, stale.Load(), want)
			}
			if got := describe("10.9.9.1:80"); got != "10.9.9.1:80 after 0s" {
				t.Errorf("an address needs no lookup: %s", got)
			}
		})
	}
}

// A name is gone only if no query for it has failed.
func TestSystemTellsFailureFromNoSuchName(t *testing.T) {
	for _, failing := range []dnsmessage.Type{0, dnsmessage.TypeA, dnsmessage.TypeAAAA} {
		var serving sync.WaitGroup
		system := System(&net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
			client, server := net.Pipe()
			serving.Go(func() { respond(server, failing) })
			return client, nil
		}})
		if _, err := system(t.Context(), "gone.test."); err == nil || isNotFound(err) != (failing == 0) {
			t.Errorf("with SERVFAIL for the type %v: %v", failing, err)
		}
		serving.Wait()
	}
}

// respond serves one query, as over TCP.
func respond(c net.Conn, failing dnsmessage.Type) {
	defer c.Close()
	var m dnsmessage.Message
	query := make([]byte, 512)
	if n, err := c.Read(query); err != nil || m.Unpack(query[2:n]) != nil {
		return
	}
	m.Response, m.RecursionAvailable, m.RCode, m.Additionals = true, true, dnsmessage.RCodeNameError, nil
	if m.Questions[0].Type == failing {
		m.RCode = dnsmessage.RCodeServerFailure
	}
	packed, _ := m.Pack()
	_, _ = c.Write(append([]byte{0, byte(len(packed))}, packed...))
}
