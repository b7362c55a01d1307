// Package identity determines a request's caller and client address. The caller comes from an API
// key, a JWT or a trusted proxy's header.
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
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/admit/apikey"
	"github.com/noriahq/noria/internal/admit/clientip"
	"github.com/noriahq/noria/internal/policy"
)

var (
	// ErrConfig is wrapped by errors about a Config or its files.
	ErrConfig = errors.New("invalid identity configuration")

	// ErrCredentials is wrapped by Caller's errors for bad credentials. Respond with 401 and
	// Challenge. The text is safe to show.
	ErrCredentials = errors.New("bad credentials")

	// ErrUnavailable is wrapped by Caller's error if the JWKS has not been fetched yet, or
	// Config.Ledger is not trusted to be current. Respond with 503. The text is safe to show.
	ErrUnavailable = errors.New("credentials cannot be checked now")
)

// An untrustedError is an ErrUnavailable with the reason why the replicated API keys may be stale.
type untrustedError struct{ why error }

func (e untrustedError) Error() string { return e.why.Error() }
func (untrustedError) Unwrap() []error { return []error{ErrUnavailable, apikey.ErrUntrusted} }

// Config configures a Finder. With the zero value all callers are anonymous and no proxy is trusted.
type Config struct {
	// Identities are the sources of a caller's identity.
	Identities policy.Identities

	// Ledger is the replicated store of API keys created or revoked at runtime. It requires
	// Identities.Keys. Default: none.
	Ledger *ledger.Map

	// TrustedProxies are the networks whose ClientHeader and Identities.Header are trusted.
	TrustedProxies []netip.Prefix

	// ClientHeader is the canonical name of the client address header. Default: X-Forwarded-For.
	ClientHeader string

	// IPv6Bits is the prefix length that counts as one client. Default: 64.
	IPv6Bits int

	// Client fetches Identities.JWT.JWKSURL, always with a 5-second timeout. The default uses the
	// environment's proxies and follows 3 redirects, but none from https to http.
	Client *http.Client

	// Now is the clock for token and key expiry. Default: time.Now.
	Now func() time.Time

	// Logger logs file reloads and failed JWKS fetches. Default: no log.
	Logger *slog.Logger

	// Before is the Finder being replaced, or nil. With the same JWKSURL its keys are reused, so no
	// request waits for the first fetch.
	Before *Finder
}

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

// A Finder determines a request's caller and client address. Create one with New. It is safe for
// concurrent use.
type Finder struct {
	sources   []source
	header    *policy.TrustedHeader // nil for none
	anonymous *policy.Caller
	missing   error // for absent credentials
	proxies   clientip.Proxies
	keys      *keyStore      // nil for none
	sharedIDs bool           // see policy.Identities
	tokens    *tokenVerifier // nil for none
	logger    *slog.Logger

	// anonymousGit is a copy of the anonymous caller, by which Require recognizes a request from git.
	// It is nil unless Authorization can carry an API key.
	anonymousGit *policy.Caller

	identities   policy.Identities
	unknownTiers unknownTiers

	fallbacks clientip.Warnings
}

// New returns a Finder. It reads and validates key files, but leaves fetching the JWKS to Run.
// Errors wrap ErrConfig.
func New(c Config) (*Finder, error) {
	c = c.withDefaults()
	if c.IPv6Bits < 1 || c.IPv6Bits > 128 {
		return nil, fmt.Errorf("%w: IPv6Bits is %d, expected 1 to 128", ErrConfig, c.IPv6Bits)
	}
	if !isHeaderName(c.ClientHeader) {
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
	if slices.ContainsFunc(f.sources, func(s source) bool { return s.keys && s.header == authorization }) {
		f.anonymousGit = new(*f.anonymous)
	}
	f.sharedIDs = c.Identities.SharedIDs
	if c.Identities.Keys != nil {
		if f.keys, err = newKeyStore(c, !f.sharedIDs && (c.Identities.JWT != nil || f.header != nil)); err != nil {
			return err
		}
	}
	if c.Identities.JWT != nil {
		if f.tokens, err = newTokenVerifier(c); err != nil {
			return err
		}
		f.tokens.unknownTiers = &f.unknownTiers
	}
	return nil
}

// Run reloads changed files and fetches the JWKS until ctx ends, then returns nil. Failures are
// logged and keep the old keys. Without Run, tokens that need a JWKSURL get ErrUnavailable.
func (f *Finder) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	if f.keys != nil && f.keys.file != nil {
		f.logWarnings()
		g.Go(func() error { return f.keys.file.Run(ctx, f.logReload("key file", f.keys.path, f.logWarnings)) })
	}
	if t := f.tokens; t != nil && t.file != nil {
		g.Go(func() error { return t.file.Run(ctx, f.logReload("key set file", t.path, func() {})) })
	}
	if t := f.tokens; t != nil && t.fetcher != nil {
		g.Go(func() error { return t.fetcher.run(ctx) })
	}
	return g.Wait()
}

// logReload returns a callback that logs each reload and, on success, calls then.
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

// Caller authenticates r. The result must not be modified. After startup or key rotation it may
// wait for the JWKS, for up to 2 seconds or until r's context ends.
//
// It tries API keys, then tokens, then the trusted header. The first valid identity wins, because
// other credentials may be placeholders or meant for the upstream. The error wraps ErrCredentials
// if all credentials are invalid. Without any, the caller is anonymous: see Require. An unknown key in a URL parameter
// is ignored, because the upstream may use the same parameter.
//
// Credential headers must have a single line. Authorization must use Bearer, or Basic with an API
// key as the password and any user name. If it accepts both kinds, a bearer token that is not a
// known API key but looks like a JWT is verified as one.
func (f *Finder) Caller(r *http.Request) (*policy.Caller, error) {
	c, err := f.authenticate(r)
	if err == nil && !c.Anonymous || f.anonymousGit == nil || !isGit(r) {
		return c, err
	}
	if err != nil {
		return nil, gitError{err}
	}
	return f.anonymousGit, nil
}

func (f *Finder) authenticate(r *http.Request) (*policy.Caller, error) {
	var (
		bad        error // the first credential error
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
		sum, mayBeToken := digestOf(secret), s.mayHaveToken(r) && (!s.keys || looksLikeJWT(secret))
		if s.keys {
			distrust := f.keys.ledger.Distrust()
			c, err := f.keys.owner(&sum)
			if distrust != nil && (c != nil || !mayBeToken) {
				unverified = (untrustedError{distrust})
				if c != nil {
					return nil, unverified
				}
			}
			if c != nil {
				return c, nil
			}
			if err != nil {
				bad = err // more helpful than an error about a placeholder
				continue
			}
		}
		switch {
		case mayBeToken:
			token, digest = secret, sum // slow, so checked last
		case s.parameter == "":
			bad = cmp.Or(bad, errUnknownKey)
		}
	}
	if token != "" {
		c, err := f.tokens.owner(r.Context(), token, &digest)
		if err == nil {
			return f.markNamesake(c), nil
		}
		if bad == nil || !errors.Is(err, errToken) { // the token may be for another service; prefer the earlier error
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
			return f.markNamesake(c), nil
		}
		bad = cmp.Or(bad, err)
	}
	switch {
	case unverified != nil:
		return nil, unverified
	case bad != nil:
		return nil, bad
	}
	return f.anonymous, nil
}

// markNamesake sets Namesake if an API key has the same ID as c, which came from a token or header.
// It copies c, which may be cached across key file changes.
func (f *Finder) markNamesake(c *policy.Caller) *policy.Caller {
	if f.sharedIDs || f.keys == nil || !f.keys.hasID(c.ID) {
		return c
	}
	marked := *c
	marked.Namesake = true
	return &marked
}

// Require returns an error wrapping ErrCredentials if c, a result of Caller, is anonymous but could
// have authenticated.
func (f *Finder) Require(c *policy.Caller) error {
	switch {
	case !c.Anonymous, len(f.sources) == 0 && f.header == nil:
		return nil
	case c == f.anonymousGit:
		return gitError{f.missing}
	}
	return f.missing
}

// ClientIP returns the client address without a zone, or the zero Addr for non-IP connections. IPv6
// addresses are masked: 2001:db8::1 becomes 2001:db8::.
//
// Config.ClientHeader is read only from trusted proxies. X-Forwarded-For and Forwarded are read
// right to left up to the first untrusted address, since earlier entries may be forged. At an
// invalid entry, or after 32, the last trusted proxy is returned.
//
// Any other header holds a single address. If it is missing or repeated, the proxy is returned.
func (f *Finder) ClientIP(r *http.Request) netip.Addr {
	return f.proxies.Network(f.proxies.Addr(clientip.Peer(r.RemoteAddr), r.Header))
}

// ClientHeader returns the canonical name of the header that ClientIP reads.
func (f *Finder) ClientHeader() string { return f.proxies.Header }

// Trusts reports whether r comes from a trusted proxy, whose forwarding headers may be passed on.
func (f *Finder) Trusts(r *http.Request) bool { return f.proxies.Trusts(clientip.Peer(r.RemoteAddr)) }
