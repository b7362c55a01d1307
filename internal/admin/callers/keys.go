package callers

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/admit/apikey"
	"github.com/noriahq/noria/internal/policy/strict"
)

// API keys come from the node's key file and from the ledger, the cluster's replicated settings.

// A Key describes an API key, without its secret.
type Key struct {
	// Name is the first 16 hex digits of the key's SHA-256. It is not secret.
	Name string `json:"name"`

	ID         string            `json:"id"` // of the caller
	Tier       string            `json:"tier,omitempty"`
	Org        string            `json:"org,omitempty"`
	Attributes map[string]string `json:"attributes,omitempty"`

	// State is "active", "rotated" (in its grace period), "expired" or "revoked".
	State string `json:"state"`

	InFile  bool       `json:"in_file,omitempty"` // the key file of this node lists it
	Created *time.Time `json:"created,omitempty"` // nil for a key of the file
	Expires *time.Time `json:"expires,omitempty"` // nil for never
}

// A KeyFilter selects API keys. The zero value selects the first MaxPage.
type KeyFilter struct {
	ID    string // of a caller
	After string // the previous page's Next
	Most  int    // page size; default and maximum: MaxPage

	Org    string // of the key's owner
	Search string // case-insensitive substring of the owner's ID or organization
}

func (f *KeyFilter) matches(k *apikey.Key) bool {
	search := foldCase(f.Search)
	return (f.Org == "" || k.Owner.Org == f.Org) &&
		(strings.Contains(foldCase(k.Owner.ID), search) || strings.Contains(foldCase(k.Owner.Org), search))
}

// Keys is one page of API keys, sorted by caller ID.
type Keys struct {
	Keys []Key  `json:"keys"`
	Next string `json:"next,omitempty"` // for KeyFilter.After; "" on the last page
}

// Keys lists the replicated API keys and those in this node's key file, including recently expired
// or revoked ones.
func (s *Service) Keys(f KeyFilter) (Keys, error) {
	if err := s.checkLoaded(); err != nil {
		return Keys{}, err
	}
	paging := Filter{After: f.After, Most: f.Most}
	size, err := paging.pageSize()
	if err != nil {
		return Keys{}, err
	}
	from := apikey.Ref{ID: f.ID}
	if f.After != "" { // has the first key of the page
		name, id, _ := strings.Cut(f.After, ":")
		n, ok := apikey.ParseName(name)
		if !ok || f.ID != "" && id != f.ID {
			return Keys{}, paging.cursorError()
		}
		from = apikey.Ref{ID: id, Name: n}
	}
	page, now := Keys{Keys: []Key{}}, time.Now()
	for k := range s.apiKeys(s.config.Node.Ledger().View()).From(from) {
		if f.ID != "" && k.Owner.ID != f.ID {
			break
		}
		if !f.matches(&k) {
			continue
		}
		if len(page.Keys) == size {
			page.Next = k.Ref().Name.String() + ":" + k.Owner.ID
			break
		}
		page.Keys = append(page.Keys, describeKey(&k, now))
	}
	return page, nil
}

func (s *Service) apiKeys(v ledger.View) apikey.Set {
	return apikey.Set{Ledger: v, File: s.config.Rules.Current().Callers.KeyFile()}
}

// selectKeys returns the named key, or all keys of caller id. Finding none is an error.
func selectKeys(all apikey.Set, name, id string) ([]apikey.Key, error) {
	if (name == "") == (id == "") {
		return nil, fmt.Errorf("%w: specify either a key name or a caller ID", ErrRequest)
	}
	if k, ok := all.Get(sha256.Sum256([]byte(name + id))); ok && name+id != k.Owner.ID {
		return nil, fmt.Errorf("%w: this is the API key itself; use its name, %s", ErrRequest, k.Ref().Name)
	}
	if id != "" {
		if found := slices.Collect(all.Of(id)); len(found) > 0 {
			return found, nil
		}
		return nil, fmt.Errorf("%w: no API key belongs to the caller%s; see noria api-keys list", ErrNotFound, showID(id))
	}
	n, ok := apikey.ParseName(name)
	if !ok {
		return nil, fmt.Errorf("%w: a key name must be 16 hexadecimal digits; see noria api-keys list", ErrRequest)
	}
	if k, ok := all.Named(n); ok {
		return []apikey.Key{k}, nil
	}
	return nil, fmt.Errorf("%w: no API key is named %s; see noria api-keys list", ErrNotFound, n)
}

// showID formats id for an error, unless it is long enough to be a mistyped API key.
func showID(id string) string {
	if len(id) >= 32 {
		return ""
	}
	return " " + strconv.Quote(id)
}

func describeKey(k *apikey.Key, now time.Time) Key {
	orNil := func(t time.Time) *time.Time {
		if t.IsZero() {
			return nil
		}
		return new(t.UTC())
	}
	d := Key{
		Name: k.Ref().Name.String(), ID: k.Owner.ID, Tier: k.Owner.Tier, Org: k.Owner.Org, Attributes: maps.Clone(k.Owner.Attributes),
		State: "active", InFile: k.InFile, Created: orNil(k.Created), Expires: orNil(k.Expires),
	}
	switch {
	case k.Revoked:
		d.State, d.Expires = "revoked", nil
	case k.HasExpired(now):
		d.State = "expired"
	case k.Rotated:
		d.State = "rotated"
	}
	return d
}

// summary describes k for the audit history.
func (k Key) summary() string {
	parts := []string{"key " + k.Name + " " + k.State}
	if k.State == "revoked" {
		return parts[0]
	}
	if k.Tier != "" {
		parts = append(parts, "tier "+k.Tier)
	}
	if k.Org != "" {
		parts = append(parts, "org "+k.Org)
	}
	if n := len(k.Attributes); n > 0 { // their values may be long, and private
		parts = append(parts, "attributes "+strict.Clip(strings.Join(slices.Sorted(maps.Keys(k.Attributes)), " ")))
	}
	if k.Expires != nil {
		parts = append(parts, "until "+k.Expires.Format(time.RFC3339))
	}
	return strings.Join(parts, ", ")
}
