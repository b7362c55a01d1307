package identity

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/policy"
)

// claimNames are the names of the claims that describe a token's sender.
type claimNames struct{ id, tier, org string }

// claimNamesOf returns the names in ids.JWT.
func claimNamesOf(ids policy.Identities) claimNames {
	j := ids.JWT
	return claimNames{cmp.Or(j.IDClaim, "sub"), cmp.Or(j.TierClaim, "tier"), cmp.Or(j.OrgClaim, "org")}
}

// caller returns the caller that claims describe. The claim of the ID is required and has to be a single name. The
// claims of the tier and the organization may be missing, and may be lists. The error names the claim that is missing
// or has another form. The function choose returns the tier that counts.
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

// firstName returns the alphabetically first element of the list, or "" if the list is empty. The order in the list has no
// meaning, because issuers do not keep it.
func firstName(all []string) string {
	if len(all) == 0 {
		return ""
	}
	return slices.Min(all)
}

// errNoClaim is the error for a token without the claim called name.
func errNoClaim(name string) error {
	return fmt.Errorf("%w: the token is missing claim %s", ErrCredentials, clipText(name))
}

// errBadClaim is the error for a token whose claim called name has a form that cannot be used.
func errBadClaim(name string) error {
	return fmt.Errorf("%w: the token's claim %s has an unsupported format", ErrCredentials, clipText(name))
}

// claimedNames returns the names in the claim at path, which is a single value or a list. It skips elements that are not
// valid names, because lists of groups may contain such elements. ok is false if the claim is there but none of its elements
// can be a name.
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
			names = append(names, strings.Clone(text)) // a substring would keep the whole token in memory
		}
	}
	return names, ok || len(names) > 0 || len(all) == 0
}

// findClaim returns the claim at path, or nil. A dot in path leads into a nested object, but claims may have dots in their
// own names, as https://example.com/tier does. The longest name that exists is tried first.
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
