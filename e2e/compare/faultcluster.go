package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/e2e/internal/launch"
	"github.com/noriahq/noria/transport/noriapb"
)

// A faultCluster runs noria serve with default settings and many keys. Its addresses survive restarts.
type faultCluster struct {
	binary    string
	dir       string       // for --state, or ""
	all       []*faultNode // including stopped ones
	nodes     []*faultNode // running
	changedAt time.Time    // when nodes were last stopped or started
}

type faultNode struct {
	*process
	name   string
	addrs  map[string]string // by the name of the flag
	conn   *grpc.ClientConn
	client noriapb.NoriaClient
}

// partitions is the default number of partitions.
const partitions = 16384

const spentLimit = "quota 1"

func spentKey(i int) string { return fmt.Sprintf("quota:%010d", i) }

// newFaultCluster reserves addresses for four nodes. With isSaved, they keep state under dir.
func newFaultCluster(binary, dir string, isSaved bool) (*faultCluster, error) {
	const most = 4
	ports := []string{"http", "api", "grpc", "admin", "peer", "gossip", "redis"}
	addrs, err := launch.FreeAddrs(most * len(ports))
	if err != nil {
		return nil, err
	}
	c := &faultCluster{binary: binary}
	for i := range most {
		n := &faultNode{name: fmt.Sprint("node-", i+1), addrs: map[string]string{}}
		for k, port := range ports {
			n.addrs[port] = addrs[i*len(ports)+k]
		}
		c.all = append(c.all, n)
	}
	if isSaved {
		c.dir, err = os.MkdirTemp(dir, "state")
	}
	return c, err
}

// start launches count nodes concurrently, and waits until it has called onReady for each.
func (c *faultCluster) start(ctx context.Context, count int, onReady func(*faultNode)) error {
	var seeds []string
	for _, n := range c.all[:count] {
		seeds = append(seeds, n.addrs["gossip"])
	}
	c.changedAt = time.Now()
	for _, n := range c.all[:count] {
		if err := c.launch(n, seeds); err != nil {
			return err
		}
	}
	all, ctx := errgroup.WithContext(ctx)
	for _, n := range c.nodes {
		all.Go(func() error {
			err := n.await(ctx, "to be ready", func() bool { _, err := n.get(ctx, "/readyz"); return err == nil })
			if err == nil {
				onReady(n)
			}
			return err
		})
	}
	return all.Wait()
}

func (c *faultCluster) launch(n *faultNode, seeds []string) (err error) {
	args := []string{"serve", "--name", n.name, "--label", label, "--members-dir", "off", "--join", strings.Join(seeds, ",")}
	for port, addr := range n.addrs {
		args = append(args, "--"+port, addr)
	}
	if c.dir != "" {
		args = append(args, "--state", filepath.Join(c.dir, n.name))
	}
	if n.conn, err = grpc.NewClient(n.addrs["grpc"], grpc.WithTransportCredentials(insecure.NewCredentials())); err != nil {
		return err
	}
	if n.process, err = startProcess(nil, c.binary, args...); err != nil {
		return errors.Join(err, n.conn.Close())
	}
	n.client, c.nodes = noriapb.NewNoriaClient(n.conn), append(c.nodes, n)
	return nil
}

// stop signals c.nodes[from:] and waits for their exit.
func (c *faultCluster) stop(ctx context.Context, from int, s syscall.Signal) error {
	c.changedAt = time.Now()
	for _, n := range c.nodes[from:] {
		if err := n.Signal(s); err != nil {
			return err
		}
	}
	for _, n := range c.nodes[from:] {
		if _, err := n.Wait(ctx); err != nil {
			return n.Explain(err)
		}
	}
	c.killFrom(from)
	return nil
}

func (c *faultCluster) killFrom(from int) {
	for _, n := range c.nodes[from:] {
		n.Kill()
		_ = n.conn.Close() // no call is in progress
	}
	c.nodes = c.nodes[:from]
}

func (c *faultCluster) killAll() { c.killFrom(0) }

// fill starts three nodes, spends the quotas of the given number of keys, and waits until all have replicas.
func (c *faultCluster) fill(ctx context.Context, keys int) error {
	if err := c.start(ctx, 3, func(*faultNode) {}); err != nil {
		return err
	}
	if err := c.awaitReplicated(ctx); err != nil {
		return err
	}
	var all errgroup.Group
	for i, n := range c.nodes {
		all.Go(func() error { return n.spend(ctx, i*keys/3, (i+1)*keys/3) })
	}
	if err := all.Wait(); err != nil {
		return err
	}
	return c.nodes[0].await(ctx, "for all keys and replicas", func() bool {
		sums, err := c.sumMetrics(ctx)
		return err == nil && sums["noria_keys"] >= float64(keys) && sums["noria_replica_keys"] >= float64(keys)
	})
}

// awaitReplicated waits until every partition is at its target and fully replicated.
func (c *faultCluster) awaitReplicated(ctx context.Context) error {
	return c.nodes[0].await(ctx, "for whole replicas", func() bool {
		sums, err := c.sumMetrics(ctx)
		return err == nil && sums["noria_partitions"] == partitions && sums["noria_partitions_replicated"] >= partitions &&
			sums["noria_partitions_wanted"]+sums["noria_partitions_without_replica"] == 0
	})
}

// sumMetrics returns the metrics without labels, summed over the nodes.
func (c *faultCluster) sumMetrics(ctx context.Context) (map[string]float64, error) {
	sums := map[string]float64{}
	for _, n := range c.nodes {
		page, err := n.get(ctx, "/metrics")
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(page) {
			name, text, _ := strings.Cut(strings.TrimSpace(line), " ")
			if value, err := strconv.ParseFloat(text, 64); err == nil {
				sums[name] += value
			}
		}
	}
	return sums, nil
}

// await polls isDone until ctx or the process ends.
func (n *faultNode) await(ctx context.Context, what string, isDone func() bool) error {
	return n.Poll(ctx, 100*time.Millisecond, func() error {
		if !isDone() {
			return fmt.Errorf("no more time to wait %s", what)
		}
		return nil
	})
}

// get returns a page of the admin port.
func (n *faultNode) get(ctx context.Context, path string) (string, error) {
	status, page, err := launch.Get(ctx, http.DefaultClient, n.addrs["admin"], path)
	if err == nil && status != http.StatusOK {
		err = fmt.Errorf("%s of %s: status %d", path, n.name, status)
	}
	return page, err
}

// spend drains the keys in [first, end) with Redis pipelines, the fastest way.
func (n *faultNode) spend(ctx context.Context, first, end int) error {
	const pipeline = 500
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", n.addrs["redis"])
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	for responses := bufio.NewScanner(conn); first < end; first += pipeline {
		var commands []byte
		for i := first; i < min(first+pipeline, end); i++ {
			commands = fmt.Appendf(commands, "NORIA.CHECK %s %q\r\n", spentKey(i), spentLimit)
		}
		if _, err := conn.Write(append(commands, "PING\r\n"...)); err != nil {
			return err
		}
		for isOver := false; !isOver; isOver = string(responses.Bytes()) == "+PONG" {
			if !responses.Scan() || strings.HasPrefix(responses.Text(), "-") {
				return errors.Join(fmt.Errorf("spend quotas at %s: it answers %q", n.name, responses.Text()), responses.Err())
			}
		}
	}
	return nil
}
