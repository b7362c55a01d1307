package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"
)

// gatewayCommand measures the API gateway and other reverse proxies, with one limit per API key.
const gatewayCommand = "gateway"

const (
	gatewayKeys    = 10_000
	gatewayRate    = 1000 // requests per second
	gatewayCallers = 64
)

// A gatewayRun has the settings and candidates of the command.
type gatewayRun struct {
	*comparison
	other string // path of a second noria binary, or ""

	all     []*candidate
	callers map[*candidate]callers
}

func measureGateways(ctx context.Context, args []string, stdout io.Writer) error {
	r := gatewayRun{comparison: newComparison(gatewayCommand), callers: map[*candidate]callers{}}
	r.flags.StringVar(&r.other, "other", "", otherUsage)
	if err := r.open(args); err != nil {
		return err
	}
	defer r.close()
	var programs []string
	for _, p := range proxies() {
		programs = append(programs, p.program)
	}
	if err := requirePrograms(programs...); err != nil {
		return err
	}
	if err := r.startAll(ctx); err != nil {
		return err
	}
	rounds, slice := 12, 500*time.Millisecond
	if r.isQuick {
		rounds, slice = 1, 100*time.Millisecond
	}
	fixed, err := r.alternate(ctx, job{Rate: gatewayRate, For: slice}, rounds)
	if err != nil {
		return err
	}
	peak, err := r.alternate(ctx, job{For: slice}, rounds)
	if err != nil {
		return err
	}
	return r.publish(stdout, r.table(r.all, fixed, peak), map[string][]byte{comparisonPage: r.table(withoutOther(r.all), fixed, peak)})
}

func (r *gatewayRun) startAll(ctx context.Context) error {
	binary, err := buildNoria(ctx, r.dir)
	if err != nil {
		return err
	}
	upstream, bare, err := r.startMocks(ctx)
	if err != nil {
		return err
	}
	if err := r.startBuild(ctx, embedded, binary, upstream.addrs[0]); err != nil {
		return err
	}
	if r.other != "" {
		if err := r.startBuild(ctx, otherBuild, r.other, upstream.addrs[0]); err != nil {
			return err
		}
	}
	for _, p := range proxies() {
		c, err := r.startProxy(ctx, p, upstream.addrs[0])
		if err != nil {
			return err
		}
		if err := r.add(ctx, c, p.limiter != ""); err != nil {
			return err
		}
	}
	return errors.Join(r.add(ctx, bare, false), r.add(ctx, upstream, false))
}

// startBuild adds one node, and a cluster of three with a secret.
func (r *gatewayRun) startBuild(ctx context.Context, name, binary, upstream string) error {
	secret, err := r.writeFile(name+".secret", rand.Text()+rand.Text())
	if err != nil {
		return err
	}
	flags := []string{"--upstream", "http://" + upstream, "--key", "header.X-Api-Key", "--limit", "1000/m"}
	single, err := r.startNoria(ctx, name+", one node", binary, 1, flags...)
	if err != nil {
		return err
	}
	three, err := r.startNoria(ctx, name+", three nodes", binary, 3, append(flags, "--secret-file", secret)...)
	if err != nil {
		return err
	}
	return errors.Join(r.add(ctx, single, true), r.add(ctx, three, true))
}

// add waits until c serves. If it has a limiter, add verifies that a flood of one key is rejected,
// so that a configuration error cannot make it look cheap.
func (r *gatewayRun) add(ctx context.Context, c *candidate, hasLimiter bool) error {
	check := httpCheck(c.addrs)
	err := retry(ctx, func() error {
		_, err := check(ctx, "flood")
		return err
	})
	for sent := 0; hasLimiter && err == nil; sent++ {
		var allowed bool
		if allowed, err = check(ctx, "flood"); !allowed {
			break
		}
		if sent > 2000 {
			err = errors.New("it admits more than twice its limit")
		}
	}
	if err != nil {
		return c.servers[0].Explain(err)
	}
	r.all = append(r.all, c)
	r.callers[c] = newCallers(job{Callers: gatewayCallers}, func() checkFunc { return httpCheck(c.addrs) }, newKeySet(gatewayKeys).list())
	return nil
}

func (r *gatewayRun) alternate(ctx context.Context, j job, rounds int) (results, error) {
	j.Callers, j.TotalCallers = gatewayCallers, gatewayCallers
	return alternate(r.all, rounds, func(c *candidate, round int) (_ *result, err error) {
		j.Round = round
		cs, out := r.callers[c], &result{}
		if _, err := cs.run(ctx, j, j.warmup()); err != nil {
			return nil, err
		}
		cs.drain()
		out.cpu, err = cpuDuring(c.servers, func() (err error) {
			out.took, err = cs.run(ctx, j, j.For)
			return err
		})
		out.Tally = cs.drain()
		return out, err
	})
}

func (r *gatewayRun) table(rows []*candidate, fixed, peak results) []byte {
	var p page
	var all []*result
	rate := formatCount(gatewayRate)
	p.head("proxy", "CPU per request at "+rate+"/s, µs", "added p50 at "+rate+"/s, ms", "peak, requests/s", "CPU per request at peak, µs")
	for _, c := range rows {
		if c.name == direct {
			continue
		}
		f, top := fixed[c.name], peak[c.name]
		p.row(c.name, rounded(1000*f.cpuMillis(), 3), rounded(f.p50Millis()-fixed[direct].p50Millis(), 2),
			rounded(top.perSecond(), 3), rounded(1000*top.cpuMillis(), 3))
		all = append(all, f, top)
	}
	p.endTable()
	p.para("On %s. Failed or falsely rejected: %s requests.", r.conditions(), countFailures(all))
	return p.Bytes()
}

// httpCheck sends GET requests to addrs in turn, over its own HTTP/1.1 connections. net/http's
// client would take more of the shared cores than the faster proxies do.
func httpCheck(addrs []string) checkFunc {
	conns, next := make([]httpConn, len(addrs)), 0
	return func(_ context.Context, key string) (bool, error) {
		next = (next + 1) % len(addrs)
		wasOpen := conns[next].Conn != nil
		status, err := conns[next].get(addrs[next], key)
		if err != nil && wasOpen { // the proxy may have closed an idle connection
			status, err = conns[next].get(addrs[next], key)
		}
		if err == nil && status != http.StatusOK && status != http.StatusTooManyRequests {
			err = fmt.Errorf("status %d", status)
		}
		return status == http.StatusOK, err
	}
}

// An httpConn connects on first use, and again after an error.
type httpConn struct {
	net.Conn
	in *bufio.Reader
}

func (c *httpConn) get(addr, key string) (status int, err error) {
	if c.Conn == nil {
		if c.Conn, err = net.Dial("tcp", addr); err != nil {
			return 0, err
		}
		c.in = bufio.NewReader(c.Conn)
	}
	defer func() {
		if err != nil {
			c.Close()
			c.Conn = nil
		}
	}()
	_ = c.SetDeadline(time.Now().Add(startTimeout)) // if this fails, so does the write
	const request = "GET /v2/items/42 HTTP/1.1\r\nHost: %s\r\nUser-Agent: compare\r\nAccept: */*\r\nX-Api-Key: %s\r\n\r\n"
	if _, err := fmt.Fprintf(c.Conn, request, addr, key); err != nil {
		return 0, err
	}
	resp, err := http.ReadResponse(c.in, nil)
	if err != nil {
		return 0, err
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return resp.StatusCode, err
}
