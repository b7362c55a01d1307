package identity

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/policy"
)

// claimNames names the claims that identify a caller.
type claimNames struct{ id, tier, org string }

func claimNamesOf(ids policy.Identities) claimNames {
	j := ids.JWT
	return claimNames{cmp.Or(j.IDClaim, "sub"), cmp.Or(j.TierClaim, "tier"), cmp.Or(j.OrgClaim, "org")}
}

// caller requires a single ID. Tier and organization are optional and may be lists; choose picks
// the tier. Errors name the offending claim.
func (n claimNames) caller(claims map[string]any, choose func(tiers []string) string) (*policy.Caller, error) {
	ids, idOK := claimedNames(claims, n.id)
	tiers, tierOK := claimedNames(claims, n.tier)
	orgs, orgOK := claimedNames(claims, n.org)
	_, several := findClaim(claims, n.id).([]any)
	switch {
	case len(ids) == 0 && idOK:
		return nil, errNoClaim(n.id)
	case !idOK || several:
		return nil, errBadClaim(n.id)
	case !tierOK:
		return nil, errBadClaim(n.tier)
	case !orgOK:
		return nil, errBadClaim(n.org)
	}
	return &policy.Caller{ID: ids[0], Tier: choose(tiers), Org: firstName(orgs)}, nil
}

// firstName picks alphabetically, because issuers do not preserve list order.
func firstName(all []string) string {
	if len(all) == 0 {
		return ""
	}
	return slices.Min(all)
}

func errNoClaim(name string) error {
	return fmt.Errorf("%w: the token is missing claim %s", ErrCredentials, clipText(name))
}

func errBadClaim(name string) error {
	return fmt.Errorf("%w: the token's claim %s has an unsupported format", ErrCredentials, clipText(name))
}

// claimedNames returns the names in a scalar or list claim, skipping invalid ones, which group
// lists may contain. ok is false if all are invalid.
func claimedNames(claims map[string]any, path string) (names []string, ok bool) {
	found := findClaim(claims, path)
	all, isList := found.([]any)
	if !isList && found != nil {
		all = []any{found}
	}
	for _, v := range all {
		var text string
		switch v := v.(type) {
		case string:
			text = v
		case json.Number:
			text = v.String()
		default:
			continue
		}
		if text == "" {
			ok = true
		} else if isName(text) {
			names = append(names, strings.Clone(text)) // a substring would retain the whole token
		}
	}
	return names, ok || len(names) > 0 || len(all) == 0
}

// findClaim returns the claim at a dotted path, or nil. Names may contain dots, as in
// https://example.com/tier, so the longest is tried first.
func findClaim(claims map[string]any, path string) any {
	if v, ok := claims[path]; ok {
		return v
	}
	for dot := strings.LastIndexByte(path, '.'); dot >= 0; dot = strings.LastIndexByte(path[:dot], '.') {
		if inner, ok := claims[path[:dot]].(map[string]any); ok {
			if v := findClaim(inner, path[dot+1:]); v != nil {
				return v
			}
		}
	}
	return nil
}
