package discover

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
)

// A Source is a discovery source, created by Parse. The zero value yields no addresses.
type Source struct {
	kind kind
	name string // a host, a service or a path
	port string // the port of hosts and of a fixed address
}

type kind byte

const (
	kindFixed    kind = iota // an address
	kindHosts                // the A and AAAA records of a name
	kindServices             // the SRV records of a name
	kindFile                 // lines of a file
)

const (
	hostsScheme    = "dns://"
	servicesScheme = "srv://"
	fileScheme     = "file://"
)

// ErrSource is wrapped by all errors of Parse, which show the right format.
var ErrSource = errors.New("invalid discovery address")

// Parse parses a source:
//
//	HOST:PORT         one node
//	dns://NAME:PORT   NAME's A and AAAA records, each with PORT
//	srv://NAME        NAME's SRV records, as in srv://_gossip._tcp.noria.example
//	file://PATH       one of the above per line; blank lines and # comments are ignored
//
// An absolute PATH has three slashes: file:///etc/noria/nodes.
func Parse(s string) (Source, error) {
	switch {
	case strings.Contains(s, "@") && !strings.HasPrefix(s, fileScheme): // may contain a password, so do not quote it
		return Source{}, fmt.Errorf("%w: an address must not contain a username or password; use HOST:PORT, dns://NAME:PORT or srv://NAME",
			ErrSource)
	case strings.HasPrefix(s, hostsScheme):
		host, port, err := splitHostPort(s[len(hostsScheme):])
		if err != nil {
			return Source{}, fmt.Errorf("%w: %q, expected %sNAME:PORT: %w", ErrSource, s, hostsScheme, err)
		}
		return Source{kindHosts, host, port}, nil
	case strings.HasPrefix(s, servicesScheme):
		name := s[len(servicesScheme):]
		if name == "" || strings.ContainsAny(name, ":/ \t\r\n") {
			return Source{}, fmt.Errorf("%w: %q, expected %s_SERVICE._PROTOCOL.NAME, such as srv://_gossip._tcp.noria.example; the SRV records supply the port",
				ErrSource, s, servicesScheme)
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

// Fixed returns the address of s if it needs no lookup.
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
