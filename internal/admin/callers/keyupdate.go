package callers

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/admit/apikey"
	"github.com/noriahq/noria/internal/policy/strict"
)

// Updates are written to the ledger, the cluster's replicated settings.

// A KeyUpdate moves API keys to another organization or tier. It needs either Name or ID, and at
// least one of Tier and Org.
type KeyUpdate struct {
	Name string `json:"name,omitempty"` // of one key
	ID   string `json:"id,omitempty"`   // selects all of a caller's valid keys

	// Tier and Org are the new values. Nil keeps a value, and "" removes it.
	Tier *string `json:"tier,omitempty"`
	Org  *string `json:"org,omitempty"`

	Why string `json:"why,omitempty"`
}

// UpdatedKeys are the response to a KeyUpdate.
type UpdatedKeys struct {
	Outcome
	Keys []Key `json:"keys"` // excludes unchanged keys
}

// UpdateKey applies u to valid API keys as the admin who, keeping their secrets and expiry. The
// error wraps ErrConflict if no selected key is valid, or a valid one is in the key file.
func (s *Service) UpdateKey(ctx context.Context, who string, u KeyUpdate) (UpdatedKeys, error) {
	if u.Tier == nil && u.Org == nil {
		return UpdatedKeys{}, fmt.Errorf("%w: nothing to update, expected an org or a tier", ErrRequest)
	}
	tier, org := *cmp.Or(u.Tier, new("")), *cmp.Or(u.Org, new(""))
	if err := cmp.Or(checkOwnerText("tier", tier), checkOwnerText("org", org), checkReason(u.Why)); err != nil {
		return UpdatedKeys{}, err
	}
	updated, warnings := []Key{}, s.newClusterQuery().newOrgWarnings(org)
	outcome, err := s.amend(ctx, who, func(now time.Time, v ledger.View) (ledger.Amendment, error) {
		a := ledger.Amendment{Yields: true}
		found, err := u.selectFrom(s.apiKeys(v), now)
		for _, k := range found {
			before, owner := describeKey(&k, now), *k.Owner
			owner.Tier, owner.Org = *cmp.Or(u.Tier, &owner.Tier), *cmp.Or(u.Org, &owner.Org)
			if owner.Tier == before.Tier && owner.Org == before.Org {
				continue
			}
			k.Owner = &owner
			after := describeKey(&k, now)
			updated = append(updated, after)
			a.Entries = append(a.Entries, apikey.Update(&k))
			a.Records = append(a.Records, keyRecord("update key", owner.ID, u.Why, before.summary(), after.summary()))
		}
		return a, err
	})
	if err != nil {
		return UpdatedKeys{}, err
	}
	for i := range updated {
		warnings = append(warnings, ownerWarnings(s.config.Rules.Current().Policy, &updated[i])...)
	}
	slices.Sort(warnings)
	outcome.Warnings = append(outcome.Warnings, slices.Compact(warnings)...)
	return UpdatedKeys{Outcome: outcome, Keys: updated}, nil
}

// selectFrom returns the valid keys that u names, at least one.
func (u *KeyUpdate) selectFrom(all apikey.Set, now time.Time) ([]apikey.Key, error) {
	found, err := selectKeys(all, u.Name, u.ID)
	if err != nil {
		return nil, err
	}
	first := describeKey(&found[0], now)
	if found = slices.DeleteFunc(found, func(k apikey.Key) bool { return !k.IsValid(now) }); len(found) == 0 {
		return nil, fmt.Errorf("%w: the key %s is %s and cannot be updated; run noria api-keys create",
			ErrConflict, first.Name, first.State)
	}
	if i := slices.IndexFunc(found, func(k apikey.Key) bool { return k.InFile }); i >= 0 {
		return nil, fmt.Errorf("%w: the key %s is defined in the key file; edit it there, and update other keys by name",
			ErrConflict, found[i].Ref().Name)
	}
	return found, nil
}

func (v *clusterQuery) newOrgWarnings(org string) []string {
	others, isKnown := v.findInKeys(orgPart, org)
	if org == "" || isKnown {
		return nil
	}
	return []string{fmt.Sprintf("the organization %q is new and gets its own budgets%s", org, strict.DidYouMean(org, others, "%q"))}
}
