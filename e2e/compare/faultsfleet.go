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

// A crowd is a fleet of noria serve with default settings and many keys. Its nodes keep their addresses when they start again.
type crowd struct {
	binary    string
	dir       string       // has the saved state of the nodes; "" if they save none
	all       []*crowdNode // also those that do not run
	nodes     []*crowdNode // those that run
	changedAt time.Time    // when nodes were last stopped or started
}

// A crowdNode is a node of a crowd.
type crowdNode struct {
	*process
	name   string
	addrs  map[string]string // by the name of the flag
	conn   *grpc.ClientConn
	client noriapb.NoriaClient
}

// spentLimit is the limit of the keys with which a crowd is filled.
const spentLimit = "quota 1"

func spentKey(i int) string { return fmt.Sprintf("quota:%010d", i) }

// newCrowd returns a crowd with addresses for four nodes, none of which runs. If isSaved is true, they save their state in a new
// subfolder of dir.
func newCrowd(binary, dir string, isSaved bool) (*crowd, error) {
	const most = 4
	ports := []string{"http", "api", "grpc", "admin", "peer", "gossip", "redis"}
	addrs, err := launch.FreeAddrs(most * len(ports))
	if err != nil {
		return nil, err
	}
	c := &crowd{binary: binary}
	for i := range most {
		n := &crowdNode{name: fmt.Sprint("node-", i+1), addrs: map[string]string{}}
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

// start starts the given number of nodes at once. It calls onReady for each as soon as it is ready, and returns when all are.
func (c *crowd) start(ctx context.Context, count int, onReady func(*crowdNode)) error {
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

// launch starts the process of n.
func (c *crowd) launch(n *crowdNode, seeds []string) (err error) {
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
	if n.process, err = startProcess(c.binary, args...); err != nil {
		return errors.Join(err, n.conn.Close())
	}
	n.client, c.nodes = noriapb.NewNoriaClient(n.conn), append(c.nodes, n)
	return nil
}

// stop sends a signal to the nodes from the given index on, and waits for the end of their processes.
func (c *crowd) stop(ctx context.Context, from int, s syscall.Signal) error {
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

// killFrom ends the nodes from the given index on.
func (c *crowd) killFrom(from int) {
	for _, n := range c.nodes[from:] {
		n.Kill()
		_ = n.conn.Close() // no call is under way
	}
	c.nodes = c.nodes[:from]
}

// end ends all nodes.
func (c *crowd) end() { c.killFrom(0) }

// fill starts three nodes, spends the quotas of the given number of keys, and waits until all have replicas.
func (c *crowd) fill(ctx context.Context, keys int) error {
	if err := c.start(ctx, 3, func(*crowdNode) {}); err != nil {
		return err
	}
	if err := c.awaitWhole(ctx); err != nil {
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

// awaitWhole returns when the nodes hold all partitions, each at its target and with a whole replica.
func (c *crowd) awaitWhole(ctx context.Context) error {
	return c.nodes[0].await(ctx, "for whole replicas", func() bool {
		sums, err := c.sumMetrics(ctx)
		return err == nil && sums["noria_partitions"] == partitions && sums["noria_partitions_replicated"] >= partitions &&
			sums["noria_partitions_wanted"]+sums["noria_partitions_without_replica"] == 0
	})
}

// sumMetrics returns the metrics without labels, summed over the nodes.
func (c *crowd) sumMetrics(ctx context.Context) (map[string]float64, error) {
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

// await polls until isDone returns true. It returns an error with the output of n if ctx or the process ends first.
func (n *crowdNode) await(ctx context.Context, what string, isDone func() bool) error {
	return n.Poll(ctx, 100*time.Millisecond, func() error {
		if !isDone() {
			return fmt.Errorf("no more time to wait %s", what)
		}
		return nil
	})
}

// get returns a page of the admin port.
func (n *crowdNode) get(ctx context.Context, path string) (string, error) {
	status, page, err := launch.Get(ctx, http.DefaultClient, n.addrs["admin"], path)
	if err == nil && status != http.StatusOK {
		err = fmt.Errorf("%s of %s: status %d", path, n.name, status)
	}
	return page, err
}

// spend spends the quotas of the keys with the numbers from first to end-1. It sends pipelines to the Redis port, the fastest way.
func (n *crowdNode) spend(ctx context.Context, first, end int) error {
	const pipeline = 500
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", n.addrs["redis"])
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	for answers := bufio.NewScanner(conn); first < end; first += pipeline {
		var commands []byte
		for i := first; i < min(first+pipeline, end); i++ {
			commands = fmt.Appendf(commands, "NORIA.CHECK %s %q\r\n", spentKey(i), spentLimit)
		}
		if _, err := conn.Write(append(commands, "PING\r\n"...)); err != nil {
			return err
		}
		for isOver := false; !isOver; isOver = string(answers.Bytes()) == "+PONG" {
			if !answers.Scan() || strings.HasPrefix(answers.Text(), "-") {
				return errors.Join(fmt.Errorf("spend quotas at %s: it answers %q", n.name, answers.Text()), answers.Err())
			}
		}
	}
	return nil
}
