package settings

import (
	"crypto/tls"
	"fmt"
	"strings"

	"google.golang.org/grpc/credentials"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/policy/xds"
	"github.com/noriahq/noria/internal/port/certs"
)

func (v *EnvoyVariables) xdsConfig() *xds.Config {
	return &xds.Config{
		Server:      v.xdsAddr(),
		Node:        v.text("CONFIG_GRPC_XDS_NODE_ID", "default"),
		Metadata:    v.pairs("CONFIG_GRPC_XDS_NODE_METADATA", "="),
		Headers:     v.xdsHeaders(),
		MinWait:     v.duration("XDS_CLIENT_BACKOFF_INITIAL_INTERVAL"),
		MaxWait:     v.duration("XDS_CLIENT_BACKOFF_MAX_INTERVAL"),
		MaxMessage:  v.size("XDS_CLIENT_MAX_MSG_SIZE_IN_BYTES"),
		Credentials: v.credentials(),
	}
}

// xdsAddr rejects passwords, which the log would show.
func (v *EnvoyVariables) xdsAddr() string {
	const name = "CONFIG_GRPC_XDS_SERVER_URL"
	addr := v.text(name, "localhost:18000")
	if strings.Contains(addr, "@") && !strings.HasPrefix(addr, "unix") {
		v.failf("%s contains a username or password: use HOST:PORT, and put credentials in CONFIG_GRPC_XDS_CLIENT_ADDITIONAL_HEADERS", name)
	}
	return addr
}

// xdsHeaders rejects headers that gRPC cannot send, because its errors would print a token
// misplaced as a name.
func (v *EnvoyVariables) xdsHeaders() map[string]string {
	const variable = "CONFIG_GRPC_XDS_CLIENT_ADDITIONAL_HEADERS"
	all := v.pairs(variable, ":")
	for name, value := range all {
		name = strings.ToLower(name)
		unprintable := strings.ContainsFunc(value, func(r rune) bool { return r < ' ' || r > '~' })
		if strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-_.") != "" || unprintable && !strings.HasSuffix(name, "-bin") {
			v.failf("%s contains an invalid header: use letters, digits and -_. in names, and printable ASCII without line breaks in values",
				variable)
		}
	}
	return all
}

// credentials returns a loader that rereads renewed files on each call, or nil without TLS.
func (v *EnvoyVariables) credentials() func() (credentials.TransportCredentials, error) {
	const use = "CONFIG_GRPC_XDS_SERVER_USE_TLS"
	if !v.isTrue(use) {
		return nil
	}
	before := len(v.errs)
	ca, name := v.path("CONFIG_GRPC_XDS_SERVER_TLS_CACERT"), v.Env["CONFIG_GRPC_XDS_SERVER_TLS_SAN"]
	cert, key := v.path("CONFIG_GRPC_XDS_CLIENT_TLS_CERT"), v.path("CONFIG_GRPC_XDS_CLIENT_TLS_KEY")
	read := func() (credentials.TransportCredentials, error) {
		c := &tls.Config{ServerName: name, MinVersion: tls.VersionTLS12}
		if ca != "" {
			b, err := cli.ReadText(ca)
			if err != nil {
				return nil, err
			}
			if c.RootCAs, err = certs.Pool(b); err != nil {
				return nil, fmt.Errorf("%s: %w", ca, err)
			}
		}
		if cert != "" || key != "" {
			pair, err := cli.LoadKeyPair(cert, key)
			if err != nil {
				return nil, err
			}
			c.Certificates = []tls.Certificate{pair}
		}
		return credentials.NewTLS(c), nil
	}
	if _, err := read(); err != nil && len(v.errs) == before {
		v.failf("%s is true: %w", use, err)
	}
	return read
}
