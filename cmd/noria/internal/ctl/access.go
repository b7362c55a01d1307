package ctl

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/pki"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/port/bearer"
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/internal/textfile"
)

// Access holds a command's TLS settings and credentials. The zero value uses neither.
type Access struct {
	secure    string // directory from config init
	tls       bool
	ca        string
	cert, key string
	name      string
	tokens    string
}

// AddAccess defines the flags of a.
func AddAccess(s cli.Section, a *Access) {
	s.Add("secure", "secure", "use the CA and admin token in `DIR`, from \"noria config init --tls\"",
		cli.Of(&a.secure, "folder", "", cli.Text))
	s.Toggle("tls", "tls", "use TLS and verify the node against the system's trusted CAs", &a.tls)
	s.Path("tls-ca", "tls_ca", "PEM `FILE` of CA certificates for verifying nodes; enables TLS", &a.ca)
	s.Path("tls-cert", "tls_cert", "client certificate `FILE` for mTLS, in PEM format", &a.cert)
	s.Path("tls-key", "tls_key", "private key `FILE` for --tls-cert, in PEM format", &a.key)
	s.Add("tls-name", "tls_name", "`NAME` in the node's certificate, if different from its address", cli.Of(&a.name, "name", "", cli.Text))
	s.Path("token-file", "token_file", "authenticate with the first token in `FILE` (one name and token per line)", &a.tokens)
}

// withDefaults fills unset paths from the --secure directory.
func (a Access) withDefaults() Access {
	if a.secure == "" {
		return a
	}
	if a.ca == "" {
		a.ca = filepath.Join(a.secure, pki.FileCA)
	}
	if a.tokens == "" {
		a.tokens = filepath.Join(a.secure, pki.FileAdminTokens)
	}
	return a
}

// tlsConfig returns nil for plaintext.
func (a Access) tlsConfig() (*tls.Config, error) {
	if a.secure != "" && cli.MayBeSecret(a.secure, "") {
		return nil, cli.Usagef("--secure is not a directory (value not shown because it may be a secret): pass the directory created by \"noria config init --tls\"")
	}
	a = a.withDefaults()
	if err := settings.BothOrNeither("--tls-cert", a.cert, "--tls-key", a.key); err != nil {
		return nil, err
	}
	if !a.tls && a.ca == "" && a.cert == "" {
		return nil, nil //nolint:nilnil // documented above
	}
	c := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: a.name}
	if a.ca != "" {
		b, err := readCredentialFile(a.ca)
		if err != nil {
			return nil, cli.Usagef("--tls-ca: %w", err)
		}
		if c.RootCAs, err = certs.Pool(b); err != nil {
			return nil, cli.Usagef("--tls-ca: %s: %w", a.ca, err)
		}
	}
	if a.cert != "" {
		pair, err := cli.LoadKeyPair(a.cert, a.key)
		if err != nil {
			return nil, cli.Usagef("--tls-cert, --tls-key: %w", err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	return c, nil
}

// token returns the token to send, or "" if there is none.
func (a Access) token() (string, error) {
	a = a.withDefaults()
	if a.tokens == "" {
		return "", nil
	}
	b, err := readCredentialFile(a.tokens)
	if err != nil {
		return "", cli.Usagef("--token-file: %w", err)
	}
	all, err := bearer.Parse(b)
	if err != nil {
		return "", cli.Usagef("--token-file: %s: %w", a.tokens, err)
	}
	for _, t := range all {
		if t.Secret != "" {
			return t.Secret, nil
		}
	}
	return "", cli.Usagef("--token-file: %s contains only SHA-256 hashes, expected a plaintext token", a.tokens)
}

func (a Access) dialOptions() ([]grpc.DialOption, error) {
	config, err := a.tlsConfig()
	if err != nil {
		return nil, err
	}
	token, err := a.token()
	if err != nil {
		return nil, err
	}
	options := []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())}
	if config != nil {
		options[0] = grpc.WithTransportCredentials(credentials.NewTLS(config))
	}
	if token != "" {
		options = append(options, grpc.WithPerRPCCredentials(bearer.Credentials{Token: token, Plain: config == nil}))
	}
	return options, nil
}

// HTTPClient returns an authenticating client, which owns base, and its URL scheme.
func (a Access) HTTPClient(base *http.Transport) (*http.Client, string, error) {
	config, err := a.tlsConfig()
	if err != nil {
		return nil, "", err
	}
	token, err := a.token()
	if err != nil {
		return nil, "", err
	}
	scheme := "http"
	if config != nil {
		scheme, base.TLSClientConfig = "https", config
	}
	return &http.Client{Transport: &TokenTransport{base, token}}, scheme, nil
}

// A TokenTransport sends a token with every request.
type TokenTransport struct {
	http.RoundTripper
	Token string
}

// RoundTrip implements http.RoundTripper.
func (s *TokenTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if s.Token == "" {
		return s.RoundTripper.RoundTrip(r)
	}
	with := r.Clone(r.Context())
	with.Header.Set("Authorization", "Bearer "+s.Token)
	return s.RoundTripper.RoundTrip(with)
}

func readCredentialFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	const most = 1 << 20
	b, err := io.ReadAll(io.LimitReader(f, most+1))
	if err == nil && len(b) > most {
		err = fmt.Errorf("%s is larger than %d bytes", path, most)
	}
	return textfile.UTF8(b), err
}
