package callers

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/internal/admit/apikey"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/strict"
)

// API key changes are written to the ledger, the cluster's replicated settings. A token or header
// caller with the same ID as a key's owner gets separate buckets, under identity.namesake.

// A KeyRequest describes a new API key. Only ID is required.
type KeyRequest struct {
	ID         string            `json:"id"` // of the caller
	Tier       string            `json:"tier,omitempty"`
	Org        string            `json:"org,omitempty"`
	Attributes map[string]string `json:"attributes,omitempty"`

	// Expires has the format of Change.Until. Default: never.
	Expires string `json:"expires,omitempty"`

	Why string `json:"why,omitempty"`
}

// A Revocation selects API keys to revoke, by either Name or ID.
type Revocation struct {
	Name string `json:"name,omitempty"` // of one key
	ID   string `json:"id,omitempty"`   // selects all of a caller's keys
	Why  string `json:"why,omitempty"`
}

// A Rotation selects an API key to replace, by either Name or ID.
type Rotation struct {
	Name string `json:"name,omitempty"` // of the key
	ID   string `json:"id,omitempty"`   // of a caller that has one active key

	// Grace is how long the old key stays valid, up to 90d; 0 revokes it. Default: 24h.
	Grace string `json:"grace,omitempty"`

	// Expires is the new key's expiry, like Change.Until. Default: the old key's.
	Expires string `json:"expires,omitempty"`

	Why string `json:"why,omitempty"`
}

// A NewKey is the response to a KeyRequest or Rotation.
type NewKey struct {
	Outcome

	// Secret is the API key. It is not stored and cannot be shown again.
	Secret string `json:"secret"`

	Key      Key  `json:"key"`
	Replaced *Key `json:"replaced,omitempty"` // the old key after a rotation
}

// RevokedKeys is the response to a Revocation.
type RevokedKeys struct {
	Outcome
	Keys []Key `json:"keys"` // excludes those already revoked
}

// CreateKey creates an API key as the admin who.
func (s *Service) CreateKey(ctx context.Context, who string, r KeyRequest) (NewKey, error) {
	owner := &policy.Caller{ID: r.ID, Tier: r.Tier, Org: r.Org, Attributes: r.Attributes}
	if err := cmp.Or(checkOwner(owner), checkReason(r.Why), s.checkAcceptsKeys()); err != nil {
		return NewKey{}, err
	}
	warnings := s.idCollisionWarnings(ctx, r.ID)
	var made NewKey
	outcome, err := s.amend(ctx, who, func(now time.Time, _ ledger.View) (ledger.Amendment, error) {
		expires, err := parseExpiry(now, r.Expires, time.Time{})
		if err != nil {
			return ledger.Amendment{}, err
		}
		entries := made.generate(owner, now, expires)
		return ledger.Amendment{
			Entries: entries, Records: []ledger.Record{keyRecord("create key", r.ID, r.Why, "", made.Key.summary())},
		}, nil
	})
	outcome.Warnings = append(outcome.Warnings, warnings...)
	return s.newKeyResult(made, outcome, err)
}

// idCollisionWarnings warns if a token or header caller already uses id.
func (s *Service) idCollisionWarnings(ctx context.Context, id string) []string {
	v := s.newClusterQuery()
	if ids := &v.version.Policy.Identities; ids.SharedIDs || ids.JWT == nil && ids.Header == nil || apikey.HasOwner(v.view, id) {
		return nil
	}
	if seen, _ := v.lastSeen(ctx, []telemetry.Who{{ID: id}}); len(seen) == 0 { // best effort
		return nil
	}
	return []string{fmt.Sprintf("a caller identified by a token or trusted header also has the ID %q and gets new buckets as identity.namesake; the key takes "+
		"over its spend and overrides. If they are the same caller, set identities.shared_ids in the policy", strict.Clip(id))}
}

// RevokeKey permanently revokes API keys, including those in the key file, as the admin who.
func (s *Service) RevokeKey(ctx context.Context, who string, r Revocation) (RevokedKeys, error) {
	if err := checkReason(r.Why); err != nil {
		return RevokedKeys{}, err
	}
	revoked := []Key{}
	outcome, err := s.amend(ctx, who, func(now time.Time, v ledger.View) (a ledger.Amendment, _ error) {
		found, err := selectKeys(s.apiKeys(v), r.Name, r.ID)
		for _, k := range found {
			if k.Revoked {
				continue
			}
			before := describeKey(&k, now)
			k.Revoked = true
			after := describeKey(&k, now)
			revoked = append(revoked, after)
			a.Entries = append(a.Entries, apikey.Revoke(&k)...)
			a.Records = append(a.Records, keyRecord("revoke key", after.ID, r.Why, before.summary(), after.summary()))
		}
		return a, err
	})
	if err != nil {
		return RevokedKeys{}, err
	}
	return RevokedKeys{Outcome: outcome, Keys: revoked}, nil
}

// RotateKey replaces an active API key as the admin who. The old key expires after the grace period
// at the latest.
func (s *Service) RotateKey(ctx context.Context, who string, r Rotation) (NewKey, error) {
	if err := cmp.Or(checkReason(r.Why), s.checkAcceptsKeys()); err != nil {
		return NewKey{}, err
	}
	var made NewKey
	outcome, err := s.amend(ctx, who, func(now time.Time, v ledger.View) (a ledger.Amendment, _ error) {
		old, err := selectActiveKey(s.apiKeys(v), r.Name, r.ID, now)
		if err != nil {
			return a, err
		}
		graceEnd, graceErr := parseGrace(now, r.Grace)
		expires, err := parseExpiry(now, r.Expires, old.Expires)
		if err := cmp.Or(graceErr, err); err != nil {
			return a, err
		}
		before := describeKey(&old, now)
		a.Entries = made.generate(old.Owner, now, expires)
		if old.Revoked = !graceEnd.After(now); old.Revoked {
			a.Entries = append(a.Entries, apikey.Revoke(&old)...)
		} else {
			a.Entries = append(a.Entries, apikey.Retire(&old, graceEnd)...)
		}
		made.Replaced = new(describeKey(&old, now))
		a.Records = []ledger.Record{
			keyRecord("rotate key", before.ID, r.Why, before.summary(), made.Key.summary()+"; "+made.Replaced.summary()),
		}
		return a, nil
	})
	return s.newKeyResult(made, outcome, err)
}

// generate fills n with a random key for owner, and returns its entries.
func (n *NewKey) generate(owner *policy.Caller, now, expires time.Time) []ledger.Entry {
	var random [32]byte
	rand.Read(random[:])
	n.Secret = hex.EncodeToString(random[:])
	k := apikey.Key{Digest: sha256.Sum256([]byte(n.Secret)), Owner: owner, Created: now.Truncate(time.Second), Expires: expires}
	n.Key = describeKey(&k, now)
	return apikey.Create(&k)
}

func (s *Service) newKeyResult(made NewKey, outcome Outcome, err error) (NewKey, error) {
	if err != nil {
		return NewKey{}, err
	}
	made.Outcome = outcome
	made.Warnings = append(made.Warnings, ownerWarnings(s.config.Rules.Current().Policy, &made.Key)...)
	return made, nil
}

// ownerWarnings warns if k's tier does not fit p.
func ownerWarnings(p *policy.Policy, k *Key) (warnings []string) {
	if warning := p.Identities.DoubtTier(k.Tier); warning != "" {
		warnings = append(warnings, warning)
	}
	return warnings
}

// selectActiveKey returns the named key, or the only active key of caller id.
func selectActiveKey(all apikey.Set, name, id string, now time.Time) (apikey.Key, error) {
	found, err := selectKeys(all, name, id)
	if err != nil {
		return apikey.Key{}, err
	}
	first := describeKey(&found[0], now)
	switch active := slices.DeleteFunc(found, func(k apikey.Key) bool { return k.Rotated || !k.IsValid(now) }); {
	case len(active) == 1:
		return active[0], nil
	case len(active) > 1:
		return apikey.Key{}, fmt.Errorf("%w: the caller %q has %d active keys; specify one by name, such as %s",
			ErrConflict, id, len(active), active[0].Ref().Name)
	case id != "":
		return apikey.Key{}, fmt.Errorf("%w: the caller %q has no active key; run noria api-keys create", ErrConflict, id)
	}
	return apikey.Key{}, fmt.Errorf("%w: the key %s is %s; specify an active key, or run noria api-keys create",
		ErrConflict, first.Name, first.State)
}

func keyRecord(action, id, why, before, after string) ledger.Record {
	return ledger.Record{
		Action: action, For: keyparts.Join([]keyparts.Part{{Name: "identity.id", Value: id}}), Why: why, Before: before, After: after,
	}
}

func (s *Service) checkAcceptsKeys() error {
	if s.config.Rules.Current().Policy.Identities.Keys == nil {
		return fmt.Errorf("%w: this node's policy does not accept API keys; add identities: {keys: {}} to it", ErrConflict)
	}
	return nil
}

func checkOwner(c *policy.Caller) error {
	if c.ID == "" {
		return fmt.Errorf("%w: id is missing, expected the name of the key's owner", ErrRequest)
	}
	if len(c.Attributes) > apikey.MaxAttributes {
		return fmt.Errorf("%w: there are %d attributes, expected at most %d", ErrRequest, len(c.Attributes), apikey.MaxAttributes)
	}
	err := cmp.Or(checkOwnerText("id", c.ID), checkOwnerText("tier", c.Tier), checkOwnerText("org", c.Org))
	size := 0
	for _, name := range slices.Sorted(maps.Keys(c.Attributes)) {
		what := fmt.Sprintf("the attribute %q", strict.Clip(name))
		if name == "" || c.Attributes[name] == "" {
			return fmt.Errorf("%w: %s needs both a name and a value", ErrRequest, what)
		}
		err = cmp.Or(err, checkOwnerText("the name of "+what, name), checkOwnerText(what, c.Attributes[name]))
		size += len(name) + len(c.Attributes[name])
	}
	if err == nil && size > apikey.MaxAttributeBytes {
		return fmt.Errorf("%w: the attributes total %d bytes, expected at most %d", ErrRequest, size, apikey.MaxAttributeBytes)
	}
	return err
}

func checkOwnerText(field, text string) error {
	if len(text) > apikey.MaxText || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) ||
		strings.TrimSpace(text) != text {
		return fmt.Errorf("%w: %s is invalid, expected at most %d bytes of text without control characters or surrounding spaces",
			ErrRequest, field, apikey.MaxText)
	}
	return nil
}

// parseExpiry returns fallback for "", and the zero Time for never.
func parseExpiry(now time.Time, text string, fallback time.Time) (time.Time, error) {
	if text == "" {
		return fallback, nil
	}
	return parseUntil(now, text)
}

// parseGrace returns the end of the grace period.
func parseGrace(now time.Time, text string) (time.Time, error) {
	if d, err := time.ParseDuration(text); err == nil && d == 0 || text == "0d" {
		return now, nil
	}
	end, err := parseUntil(now, cmp.Or(text, "24h"))
	if err != nil || end.IsZero() || end.Sub(now) > apikey.MaxGrace {
		return time.Time{}, fmt.Errorf("%w: invalid grace period %q, expected a duration from 0 to 90d, such as 24h",
			ErrRequest, strict.Clip(text))
	}
	return end, nil
}

func checkReason(why string) error {
	if len(why) > maxReason || !utf8.ValidString(why) {
		return fmt.Errorf("%w: the reason is %d bytes, expected at most %d bytes of valid UTF-8", ErrRequest, len(why), maxReason)
	}
	return nil
}
