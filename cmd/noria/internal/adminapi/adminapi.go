// Package adminapi defines the admin API's cluster paths for the server and the CLI. Package callers
// has those for usage, limits and API keys.
package adminapi

// PathKeys (POST) lists and changes gossip encryption keys.
const PathKeys = "/keys"

const (
	// PathMembers (GET) lists all members, including missing ones.
	PathMembers = "/members"

	// PathForget (POST) removes missing members.
	PathForget = "/members/forget"

	// PathBeginAnew (POST) discards spend that the cluster cannot recover.
	PathBeginAnew = "/state/begin-anew"
)
