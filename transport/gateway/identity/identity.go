// Package identity finds the caller and the client address of a request. The caller comes from an API key, a JSON web
// token or a header that a trusted proxy sets.
//
// This package is for building servers. Applications use transport/noria.
package identity

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/transport/internal/apikey"
	"github.com/noriahq/noria/transport/internal/clientip"
)

var (
	// ErrConfig is wrapped by errors about a Config, and about the files that it names.
	ErrConfig = errors.New("invalid identity configuration")

	// ErrCredentials is wrapped by the errors of Caller about bad credentials. Answer with status 401 and Challenge.
	// The text gives the reason, and may be shown to the sender.
	ErrCredentials = errors.New("bad credentials")

	// ErrUnavailable is wrapped by Caller's error if a token cannot be checked because the key set has not been fetched yet,
	// or an API key because the ledger is not trusted. Answer with status 503. The text may be shown to the sender.
	ErrUnavailable = errors.New("credentials cannot be checked now")
)

// An untrustedError is an ErrUnavailable with the result of ledger.Map.Distrust.
type untrustedError struct{ why error }

func (e untrustedError) Error() string { return e.why.Error() }
func (untrustedError) Unwrap() []error { return []error{ErrUnavailable, apikey.ErrUntrusted} }

// Config configures a Finder. With the zero value all callers are anonymous and no proxy is trusted.
type Config struct {
	// Identities are the sources of a caller's identity.
	Identities policy.Identities

	// Ledger has the API keys that are created or revoked while the fleet runs. It counts only with Identities.Keys. Default: none.
	Ledger *ledger.Map

	// TrustedProxies are the networks of the proxies whose ClientHeader and Identities.Header are trusted.
	TrustedProxies []netip.Prefix

	// ClientHeader is the canonical name of the header in which TrustedProxies send the client's address. Default:
	// X-Forwarded-For.
	ClientHeader string

	// IPv6Bits is the length of the prefix that counts as one client. Default: 64.
	IPv6Bits int

	// Client fetches Identities.JWT.JWKSURL. The default client uses the proxies of the environment and follows 3
	// redirects, but none from https to http. A fetch is canceled after 5 s with any client.
	Client *http.Client

	// Now returns the time at which tokens and API keys are checked. Default: time.Now.
	Now func() time.Time

	// Logger logs the reloads of files and the fetches of key sets that failed. Default: no log.
	Logger *slog.Logger

	// Before is the Finder that this one replaces, or nil. If both have the same JWKSURL, the new Finder starts with the old
	// one's keys, so that no request waits for the first fetch.
	Before *Finder
}

// withDefaults returns c with its zero fields filled in.
func (c Config) withDefaults() Config {
	if c.Identities.AnonymousTier == "" {
		c.Identities.AnonymousTier = "anonymous"
	}
	if c.ClientHeader == "" {
		c.ClientHeader = clientip.ForwardedFor
	}
	if c.IPv6Bits == 0 {
		c.IPv6Bits = 64
	}
	if c.Client == nil {
		c.Client = newClient()
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// A Finder finds the caller and the client address of a request. Use New to make one. It is safe for concurrent use.
type Finder struct {
	sources   []source
	header    *policy.TrustedHeader // nil for none
	anonymous *policy.Caller        // nil if every caller needs an identity
	missing   error                 // returned to callers that need an identity and sent none
	proxies   clientip.Proxies
	keys      *keys   // nil for none
	sharedIDs bool    // see policy.Identities
	tokens    *tokens // nil for none
	logger    *slog.Logger

	identities   policy.Identities
	unknownTiers unknownTiers

	fallbacks clientip.Warnings
}

// New returns a Finder for c. It reads the key files that c names, and returns an error if one is bad. It does not
// fetch a key set, because Run does that. Errors wrap ErrConfig.
func New(c Config) (*Finder, error) {
	c = c.withDefaults()
	if c.IPv6Bits < 1 || c.IPv6Bits > 128 {
		return nil, fmt.Errorf("%w: IPv6Bits is %d, expected 1 to 128", ErrConfig, c.IPv6Bits)
	}
	if !isToken(c.ClientHeader) {
		return nil, fmt.Errorf("%w: ClientHeader is %q, expected a header name", ErrConfig, clipText(c.ClientHeader))
	}
	f := &Finder{
		anonymous: &policy.Caller{Tier: c.Identities.AnonymousTier, Anonymous: true},
		proxies:   clientip.New(c.TrustedProxies, c.ClientHeader, c.IPv6Bits), logger: c.Logger, identities: c.Identities,
	}
	f.unknownTiers.identities, f.unknownTiers.logger = &f.identities, c.Logger
	if err := f.configure(c); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return f, nil
}

// configure sets the fields of f that depend on c.Identities.
func (f *Finder) configure(c Config) (err error) {
	if f.sources, err = sourcesOf(c.Identities); err != nil {
		return err
	}
	if h := c.Identities.Header; h != nil {
		if f.header, err = canonicalHeaders(*h); err != nil {
			return err
		}
	}
	f.missing = newMissingError(f.sources, f.header)
	if c.Identities.DenyAnonymous {
		f.anonymous = nil
	}
	f.sharedIDs = c.Identities.SharedIDs
	if c.Identities.Keys != nil {
		if f.keys, err = newKeys(c, !f.sharedIDs && (c.Identities.JWT != nil || f.header != nil)); err != nil {
			return err
		}
	}
	if c.Identities.JWT != nil {
		if f.tokens, err = newTokens(c); err != nil {
			return err
		}
		f.tokens.unknownTiers = &f.unknownTiers
	}
	return nil
}

// Run keeps the keys current until ctx ends: it reloads files that change, and fetches the key set. If a file is bad or
// a fetch fails, it logs the error and the old keys stay in use. It returns nil.
//
// Without Run no key set is fetched, and Caller returns ErrUnavailable for tokens that need one from a JWKSURL.
func (f *Finder) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	if f.keys != nil && f.keys.file != nil {
		f.logDoubts()
		g.Go(func() error { return f.keys.file.Run(ctx, f.logReload("key file", f.keys.path, f.logDoubts)) })
	}
	if t := f.tokens; t != nil && t.file != nil {
		g.Go(func() error { return t.file.Run(ctx, f.logReload("key set file", t.path, func() {})) })
	}
	if t := f.tokens; t != nil && t.fetcher != nil {
		g.Go(func() error { return t.fetcher.run(ctx) })
	}
	return g.Wait()
}

// logReload returns a callback for the reloads of the file at path. The callback logs each reload. After a successful reload
// it also calls the given function.
func (f *Finder) logReload(what, path string, then func()) func(error) {
	logger := f.logger.With("file", what, "path", path)
	return func(err error) {
		if err != nil {
			logger.Error("file reload failed; keeping the previous version", "err", err)
			return
		}
		logger.Info("file reloaded")
		then()
	}
}

// Caller returns the caller that sent r. The result is shared and must not be changed. After a start or a key rotation,
// Caller may have to wait for the key set. It waits for 2 s at most, and returns when r's context ends.
//
// It reads API keys first, then tokens, then the trusted header. The first valid identity counts, whatever else r has,
// because other credentials may be placeholders or meant for the service behind the gateway. If r has credentials and
// none is valid, the error wraps ErrCredentials; the caller does not become anonymous. The error also wraps
// ErrCredentials if r has no credentials and callers need an identity. An unknown key in a URL parameter is ignored,
// because the service may have a parameter of the same name.
//
// A header with an API key or a token must have a single line, and Authorization must have the scheme Bearer. If
// Authorization is a source of both API keys and tokens, its value is first looked up as an API key. If it is unknown and has
// the form of a token, it is checked as a token.
func (f *Finder) Caller(r *http.Request) (*policy.Caller, error) {
	var (
		bad        error // the error of the first bad credentials
		unverified error // set if r may have an API key that an untrusted ledger lacks
		token      string
		digest     [sha256.Size]byte // of token
	)
	for i := range f.sources {
		s := &f.sources[i]
		secret, err := s.secret(r)
		if secret == "" {
			bad = cmp.Or(bad, err)
			continue
		}
		sum := digestOf(secret)
		if s.keys {
			distrust := f.keys.ledger.Distrust()
			c, err := f.keys.owner(&sum)
			if distrust != nil && (c != nil || !s.tokens || !isTokenShaped(secret)) {
				unverified = (untrustedError{distrust})
				if c != nil {
					return nil, unverified
				}
			}
			if c != nil {
				return c, nil
			}
			if err != nil {
				bad = err // more helpful than an error about a placeholder in another header
				continue
			}
		}
		switch {
		case s.tokens && (!s.keys || isTokenShaped(secret)):
			token, digest = secret, sum // checked after all API keys, because that takes longer
		case s.parameter == "":
			bad = cmp.Or(bad, errUnknownKey)
		}
	}
	if token != "" {
		c, err := f.tokens.owner(r.Context(), token, &digest)
		if err == nil {
			return f.tellApart(c), nil
		}
		if bad == nil || !errors.Is(err, errToken) { // such a token may be meant for another service, so the earlier error is more helpful
			bad = err
		}
	}
	if f.header != nil && f.proxies.Trusts(clientip.Peer(r.RemoteAddr)) {
		c, err := callerFromHeader(f.header, r.Header)
		if c != nil {
			f.unknownTiers.logTier(c.Tier, "header")
			if c.Tier == "" && f.header.Tier != "" {
				f.unknownTiers.logMissing("header", f.header.Tier)
			}
			return f.tellApart(c), nil
		}
		bad = cmp.Or(bad, err)
	}
	switch {
	case unverified != nil:
		return nil, unverified
	case bad != nil:
		return nil, bad
	case f.anonymous == nil:
		return nil, f.missing
	}
	return f.anonymous, nil
}

// tellApart returns c, the caller of a token or of the trusted header. If an API key has the same ID, it returns a copy
// with Namesake set. It does not change c itself, because c may be cached and the key file may change.
func (f *Finder) tellApart(c *policy.Caller) *policy.Caller {
	if f.sharedIDs || f.keys == nil || !f.keys.hasID(c.ID) {
		return c
	}
	marked := *c
	marked.Namesake = true
	return &marked
}

// Admit returns an error that wraps ErrCredentials if c is anonymous and one of the limits that apply denies every anonymous
// request. In that case only credentials would help. It leaves all other denials to the limits.
func (f *Finder) Admit(c *policy.Caller, met *policy.Met) error {
	if c.Anonymous && (len(f.sources) > 0 || f.header != nil) && met.NeedsIdentity() {
		return f.missing
	}
	return nil
}

// ClientIP returns the address of r's client without a zone. It cuts an IPv6 address to its network: 2001:db8::1
// becomes 2001:db8::. It returns the zero Addr if r did not come by IP.
//
// It reads Config.ClientHeader, and only if r comes from a trusted proxy. Each proxy adds the address of its peer to
// X-Forwarded-For and Forwarded, so ClientIP reads these from the last entry back. The first address that is not a
// trusted proxy's is the client's. The client may have made up all entries before it. If an entry has no address, or
// after 32 entries, ClientIP returns the last trusted proxy.
//
// Any other header has a single address, the client's. If it is missing or has two lines, ClientIP returns the proxy.
func (f *Finder) ClientIP(r *http.Request) netip.Addr {
	return f.proxies.Network(f.proxies.Addr(clientip.Peer(r.RemoteAddr), r.Header))
}

// ClientHeader returns the canonical name of the header that ClientIP reads.
func (f *Finder) ClientHeader() string { return f.proxies.Header }

// Trusts reports whether r comes from a trusted proxy. If so, its headers about the origin of the request may be
// forwarded.
func (f *Finder) Trusts(r *http.Request) bool { return f.proxies.Trusts(clientip.Peer(r.RemoteAddr)) }
