package noria

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strconv"
	"strings"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/discover"
)

const defaultGossipPort = "7946"

// A listenOption is a candidate gossip address with its discovery sources.
type listenOption struct {
	host, port string // an empty host means all addresses
	sharedPort uint16 // see cluster.Config.SharedPort
	seeds      []string
	find       func(ctx context.Context) ([]string, error)
}

// listenOptions returns the candidates in order of preference.
func (c Config) listenOptions() ([]listenOption, error) {
	p := listenOption{host: "127.0.0.1", port: defaultGossipPort}
	var others []discover.Source
	named := false // Join has a port
	for _, text := range c.Join {
		source, err := discover.Parse(text)
		if err != nil {
			return nil, fmt.Errorf("%w: Join: %w", cluster.ErrConfig, err)
		}
		if addr, ok := source.Fixed(); ok {
			p.seeds = append(p.seeds, addr)
		} else {
			others = append(others, source)
		}
		host, port := "", ""
		// files and SRV records have their own ports
		if name := strings.TrimPrefix(source.String(), "dns://"); !strings.Contains(name, "://") {
			host, port, _ = net.SplitHostPort(name) // Parse has checked it
		}
		if port != "" && !named {
			p.port, named = port, true
		}
		if !isLoopback(host) {
			p.host = ""
		}
	}
	if len(others) > 0 {
		p.find = discover.New("", others...).Find
	}
	if c.Listen == "" {
		if port, err := strconv.ParseUint(p.port, 10, 16); err == nil && len(c.Join) > 0 {
			p.sharedPort = uint16(port)
		}
		free := p
		free.port = "0"
		return []listenOption{p, free}, nil
	}
	var err error
	if p.host, p.port, err = net.SplitHostPort(c.Listen); err != nil {
		return nil, fmt.Errorf("%w: Listen is %q, expected HOST:PORT, such as 127.0.0.1:7946", cluster.ErrConfig, c.Listen)
	}
	return []listenOption{p}, nil
}

func isLoopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}

// withShorthands validates the fields that alias c.Node and c.Peers, and copies them.
func (c Config) withShorthands() (Config, error) {
	var problem string
	switch {
	case c.PeerPort < 0 || c.PeerPort > 65535:
		problem = fmt.Sprintf("PeerPort is %d; expected 1 to 65535, or 0 for a free port", c.PeerPort)
	case c.PeerPort != 0 && (c.Peers.Listen != "" || c.Peers.Listener != nil || c.Peers.Mount != nil):
		problem = "PeerPort is set together with Peers.Listen, Peers.Listener or Peers.Mount; remove one"
	case c.Label != "" && c.Node.Label != "" && c.Label != c.Node.Label:
		problem = fmt.Sprintf("Label is %q, but Node.Label is %q; remove one", c.Label, c.Node.Label)
	case c.StateDir != "" && c.Node.StateDir != "":
		problem = "StateDir and Node.StateDir are both set; remove one"
	default:
		c.Node.Label, c.Node.StateDir = cmp.Or(c.Label, c.Node.Label), cmp.Or(c.StateDir, c.Node.StateDir)
		return c, nil
	}
	return c, fmt.Errorf("%w: %s", ErrConfig, problem)
}

// configAt completes c for a node at p.
func (c Config) configAt(p listenOption, log *warningLog) Config {
	if c.Name == "" {
		c.Name = newName(c.needsSuffix(p))
	}
	logger := log.logger()
	n := &c.Node
	n.Name, n.Gossip, n.Seeds, n.FindSeeds, n.Logger = c.Name, net.JoinHostPort(p.host, p.port), p.seeds, p.find, logger
	n.SharedPort, n.Embedded = p.sharedPort, true
	if c.Peers.Listen == "" && c.Peers.Mount == nil {
		c.Peers.Listen = net.JoinHostPort(p.host, strconv.Itoa(c.PeerPort))
	}
	if host, _, err := net.SplitHostPort(c.Peers.Listen); err == nil && c.Peers.Advertise == "" && isWildcard(host) {
		c.Peers.Advertise = "0.0.0.0" // gossip substitutes the node's IP
	}
	c.Peers.Logger = logger.With("node", c.Name)
	return c
}

func isWildcard(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "" || err == nil && ip.IsUnspecified()
}

// savedName returns the name in the state directory, or "".
func (c Config) savedName() string {
	if c.Node.StateDir == "" {
		return ""
	}
	return cluster.StateOwner(c.Node.StateDir)
}

// needsSuffix reports whether the host name could be another node's. A fixed port shows that it is not,
// but only while the process runs, and a saved name outlives that.
func (c Config) needsSuffix(p listenOption) bool { return p.port == "0" || c.Node.StateDir != "" }

// newName returns the host name. A suffix is random, because containers may share their process ID too.
func newName(hasSuffix bool) string {
	host, err := os.Hostname()
	if err != nil || host == "" {
		host = "node"
	}
	if hasSuffix {
		return fmt.Sprintf("%s-%08x", host, rand.Uint32())
	}
	return host
}

func defaultProgram() string {
	path := ""
	if info, ok := debug.ReadBuildInfo(); ok {
		path = info.Path
	}
	executable, _ := os.Executable() // empty after an error
	return programName(path, executable)
}

// programName returns a version-independent name from the main package's import path or, lacking
// one, the executable.
func programName(path, executable string) string {
	if path == "" || path == "command-line-arguments" {
		return regexp.MustCompile(`[-_.]v?\d.*`).ReplaceAllString(filepath.Base(executable), "")
	}
	return regexp.MustCompile(`/v\d+(/|$)`).ReplaceAllString(path, "$1")
}
