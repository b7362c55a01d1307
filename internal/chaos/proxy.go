package chaos

import (
	"context"
	"io"
	"net"
	"sync"

	"github.com/noriahq/noria/internal/chaos/launch"
)

// maxProxied is the largest number of connections through one proxy. Further ones are closed.
const maxProxied = 1024

// A proxy forwards TCP connections, like a service mesh sidecar. If its backend is gone, it still
// accepts connections, and then closes them.
type proxy struct {
	listener net.Listener
	stop     context.CancelFunc
	running  sync.WaitGroup
}

// startProxy forwards the connections of l to those that dial opens, until close is called.
func startProxy(ctx context.Context, l net.Listener, dial func(context.Context) (net.Conn, error)) *proxy {
	p := &proxy{listener: l}
	ctx, p.stop = context.WithCancel(context.WithoutCancel(ctx))
	slots := make(chan struct{}, maxProxied)
	p.running.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			select {
			case slots <- struct{}{}:
				p.running.Go(func() { forward(ctx, client, dial); <-slots })
			default:
				_ = client.Close() // nothing was written
			}
		}
	})
	return p
}

// forward copies between client and a new backend connection until either one or ctx ends, and closes both.
func forward(ctx context.Context, client net.Conn, dial func(context.Context) (net.Conn, error)) {
	var copying sync.WaitGroup
	defer copying.Wait()
	defer client.Close()
	backend, err := dial(ctx)
	if err != nil {
		return
	}
	defer backend.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, pair := range [][2]net.Conn{{client, backend}, {backend, client}} {
		copying.Go(func() {
			defer cancel()
			_, _ = io.Copy(pair[0], pair[1]) // both ends see an error as a closed connection
		})
	}
	<-ctx.Done()
}

// close closes the listener and all connections, and waits until forwarding has ended.
func (p *proxy) close() {
	p.stop()
	_ = p.listener.Close() // it has no buffered data
	p.running.Wait()
}

// proxyArgs returns the flags that put a node's peer port behind a new proxy, which replaces that
// of its previous process.
func (f *processCluster) proxyArgs(ctx context.Context, name string) ([]string, error) {
	host, err := f.hostOf(ctx, name)
	if err != nil {
		return nil, err
	}
	free, err := launch.FreeAddrs(1)
	if err != nil {
		return nil, err
	}
	_, port, _ := net.SplitHostPort(free[0]) // FreeAddrs returns valid addresses
	backend := net.JoinHostPort(host, port)
	var l net.Listener
	if n := f.config.Networks; n != nil {
		l, err = n.listen(name, net.JoinHostPort(host, "0"))
	} else {
		l, err = net.Listen("tcp", net.JoinHostPort(host, "0"))
	}
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	previous := f.proxies[name]
	f.proxies[name] = startProxy(ctx, l, func(ctx context.Context) (net.Conn, error) { return f.dial(ctx, "tcp", backend) })
	f.mu.Unlock()
	if previous != nil {
		previous.close()
	}
	return []string{"--peer", backend, "--advertise-peer", l.Addr().String()}, nil
}
