package discover

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
)

// A Source is a place at which Find gets addresses of nodes. The zero value yields no addresses. Parse creates a Source from text.
type Source struct {
	kind kind
	name string // a host, a service or a path
	port string // the port of hosts and of a fixed address
}

// A kind is the type of a source.
type kind byte

// The kinds of sources.
const (
	kindFixed    kind = iota // an address
	kindHosts                // the A and AAAA records of a name
	kindServices             // the SRV records of a name
	kindFile                 // lines of a file
)

// The schemes of sources that are not fixed addresses.
const (
	hostsScheme    = "dns://"
	servicesScheme = "srv://"
	fileScheme     = "file://"
)

// ErrSource is wrapped by all errors of Parse, which show the right format.
var ErrSource = errors.New("invalid discovery address")

// Parse reads a source:
//
//	HOST:PORT              one node
//	dns://NAME:PORT        all addresses that NAME has, A and AAAA records, each with PORT
//	srv://NAME             all hosts and ports that the SRV records of NAME have, such as srv://_gossip._tcp.noria.example
//	file://PATH            the lines of a file, each one of the above; empty lines and those that begin with # do not count
//
// An absolute PATH has three slashes in a row, file:///etc/noria/nodes.
func Parse(s string) (Source, error) {
	switch {
	case strings.Contains(s, "@") && !strings.HasPrefix(s, fileScheme): // the text before @ may be a password, so the error does not contain it
		return Source{}, fmt.Errorf("%w: an address must not contain a username or password; use HOST:PORT, dns://NAME:PORT or srv://NAME", ErrSource)
	case strings.HasPrefix(s, hostsScheme):
		host, port, err := splitHostPort(s[len(hostsScheme):])
		if err != nil {
			return Source{}, fmt.Errorf("%w: %q, expected %sNAME:PORT: %w", ErrSource, s, hostsScheme, err)
		}
		return Source{kindHosts, host, port}, nil
	case strings.HasPrefix(s, servicesScheme):
		name := s[len(servicesScheme):]
		if name == "" || strings.ContainsAny(name, ":/ \t\r\n") {
			return Source{}, fmt.Errorf("%w: %q, expected %s_SERVICE._PROTOCOL.NAME, such as srv://_gossip._tcp.noria.example; the SRV records supply the port", ErrSource, s, servicesScheme)
		}
		return Source{kind: kindServices, name: name}, nil
	case strings.HasPrefix(s, fileScheme):
		path := s[len(fileScheme):]
		if path == "" {
			return Source{}, fmt.Errorf("%w: %q, expected %sPATH, such as file:///etc/noria/nodes", ErrSource, s, fileScheme)
		}
		return Source{kind: kindFile, name: path}, nil
	}
	if scheme, _, ok := strings.Cut(s, "://"); ok {
		return Source{}, fmt.Errorf("%w: %q starts with %s://, expected dns://, srv://, file:// or plain HOST:PORT", ErrSource, s, scheme)
	}
	host, port, err := splitHostPort(s)
	if err != nil {
		return Source{}, fmt.Errorf("%w: %q, expected HOST:PORT: %w", ErrSource, s, err)
	}
	return Source{kindFixed, host, port}, nil
}

// String returns s in the format that Parse reads.
func (s Source) String() string {
	switch s.kind {
	case kindHosts:
		return hostsScheme + net.JoinHostPort(s.name, s.port)
	case kindServices:
		return servicesScheme + s.name
	case kindFile:
		return fileScheme + s.name
	default:
		return net.JoinHostPort(s.name, s.port)
	}
}

// Fixed returns the address of s and true if s is a fixed address, which needs no lookup.
func (s Source) Fixed() (addr string, ok bool) {
	return net.JoinHostPort(s.name, s.port), s.kind == kindFixed
}

// splitHostPort splits s. Both parts are required.
func splitHostPort(s string) (host, port string, err error) {
	host, port, err = net.SplitHostPort(s)
	if err != nil {
		return "", "", errors.New("missing port")
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return "", "", fmt.Errorf("port %q is not between 1 and 65535", port)
	}
	if host == "" || strings.ContainsAny(host, "/ \t\r\n") {
		return "", "", fmt.Errorf("%q is not a valid host", host)
	}
	return host, port, nil
}
