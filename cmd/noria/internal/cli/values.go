package cli

import (
	"errors"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/policy/strict"
)

// A Value is a typed flag value. Its parse errors describe the valid values.
type Value[T any] struct {
	to    *T
	parse func(string) (T, error)
	text  string // as the user wrote it
	kind  string // name of the type in the help
	isSet bool
}

// String implements pflag.Value.
func (v *Value[T]) String() string { return v.text }

// Type implements pflag.Value.
func (v *Value[T]) Type() string { return v.kind }

// Set implements pflag.Value.
func (v *Value[T]) Set(s string) error {
	parsed, err := v.parse(s)
	if err != nil {
		return err
	}
	*v.to, v.text, v.isSet = parsed, s, true
	return nil
}

// IsSet reports whether a flag, a variable or a file has set v.
func (v *Value[T]) IsSet() bool { return v.isSet }

func (v *Value[T]) validate(text string) error {
	_, err := v.parse(text)
	return err
}

// Of returns a flag value that parses into *to. A non-empty default is stored immediately.
func Of[T any](to *T, kind, byDefault string, parse func(string) (T, error)) *Value[T] {
	v := &Value[T]{to: to, parse: parse, kind: kind, text: byDefault}
	if byDefault != "" {
		if parsed, err := parse(byDefault); err == nil { // a test checks every default
			*to = parsed
		}
	}
	return v
}

// A List is a comma-separated, repeatable flag value.
type List struct {
	To    *[]string
	Parse func(string) (string, error)
	set   bool // the first Set replaces the default; later ones append
	Kind  string
}

// String implements pflag.Value.
func (l *List) String() string { return strings.Join(*l.To, ",") }

// Type implements pflag.Value.
func (l *List) Type() string { return l.Kind }

// IsSet reports whether a flag, a variable or a file has set l, even to an empty list.
func (l *List) IsSet() bool { return l.set }

// Clear empties the list.
func (l *List) Clear() { *l.To, l.set = nil, true }

// Set implements pflag.Value.
func (l *List) Set(s string) error {
	if !l.set {
		l.Clear()
	}
	for part := range strings.SplitSeq(s, ",") {
		if part = strings.TrimSpace(part); part == "" {
			continue
		}
		one, err := l.Parse(part)
		if err != nil {
			return err
		}
		*l.To = append(*l.To, one)
	}
	return nil
}

// ListOf is Of for lists.
func ListOf(to *[]string, byDefault, kind string, parse func(string) (string, error)) *List {
	*to = strings.Split(byDefault, ",")
	return &List{To: to, Parse: parse, Kind: kind}
}

// Text accepts any string that is not empty.
func Text(s string) (string, error) { return strict.Text(s) }

// IntRange returns a parser for integers in the given range.
func IntRange(least, most int) func(string) (int, error) { return strict.Whole(least, most) }

// Duration returns a parser for durations in the given range.
func Duration(least, most time.Duration) func(string) (time.Duration, error) {
	return strict.Duration(least, most)
}

func parseBool(s string) (bool, error) {
	yes, err := strict.YesNo(s)
	if err != nil {
		return false, &enumError{err, []string{"true", "false"}}
	}
	return yes, nil
}

// Choice returns a parser for the known words. It fails with an enumError.
func Choice(known ...string) func(string) (string, error) {
	read := strict.Choice(known...)
	return func(s string) (string, error) {
		word, err := read(s)
		if err != nil {
			return "", &enumError{err, known}
		}
		return word, nil
	}
}

// Role parses the role of a node in its cluster.
func Role(s string) (cluster.Role, error) {
	word, err := Choice(string(cluster.RoleAuto), string(cluster.RoleHolder), string(cluster.RoleGateway))(s)
	return cluster.Role(word), err
}

// ListenAddr parses a host and port. The host defaults to 127.0.0.1, so remote access requires an
// explicit 0.0.0.0 or [::].
func ListenAddr(s string) (string, error) {
	host, port, err := hostPort(s)
	if err != nil {
		return "", err
	}
	if host == "" {
		host = "127.0.0.1"
	}
	return net.JoinHostPort(host, port), nil
}

// DialAddr parses a host and port to connect to.
func DialAddr(s string) (string, error) {
	host, port, err := hostPort(s)
	if err != nil {
		return "", err
	}
	if port == "0" {
		return "", errors.New("expected HOST:PORT with a port from 1 to 65535")
	}
	if host == "" {
		host = "127.0.0.1"
	}
	return net.JoinHostPort(host, port), nil
}

// AdvertiseAddr parses a host and optional port for peers to dial.
func AdvertiseAddr(s string) (string, error) {
	if _, err := netip.ParseAddr(s); err == nil {
		s = net.JoinHostPort(s, "0") // Kubernetes pod IPs have no brackets
	} else if !strings.Contains(s, ":") {
		s += ":0"
	}
	host, port, err := hostPort(s)
	if err != nil || host == "" {
		return "", errors.New("expected a HOST or HOST:PORT that other nodes can reach")
	}
	return net.JoinHostPort(host, port), nil
}

// hostPort splits s, whose host may be empty.
func hostPort(s string) (host, port string, err error) {
	host, port, err = net.SplitHostPort(s)
	if err != nil {
		return "", "", errors.New("expected HOST:PORT, as in 127.0.0.1:PORT")
	}
	if n, err := strconv.Atoi(port); err != nil || n < 0 || n > 65535 {
		return "", "", errors.New("expected HOST:PORT with a port from 0 to 65535")
	}
	if strings.ContainsAny(host, " \t\r\n/") {
		return "", "", errors.New("expected HOST:PORT, as in 127.0.0.1:PORT")
	}
	return host, port, nil
}
