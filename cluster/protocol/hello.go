package protocol

import (
	"fmt"
	"strconv"

	"github.com/noriahq/noria/ring"
)

// The protocol versions of this build. Version 8 is the only one so far: 4 to 7 belong to releases that cannot be members.
// Raise newestVersion for a new operation or field, and oldestVersion once the previous release speaks the new version.
const (
	oldestVersion = 8
	newestVersion = 8
)

// Supported returns the oldest protocol version that this build accepts, and the newest that it speaks. Two nodes use the lower of
// their newest versions, and reject each other if one does not accept it. The results may change with each release.
func Supported() (oldest, newest uint32) { return oldestVersion, newestVersion }

// Newest and Oldest are the protocol versions of release eb1c8a70. Their values never change.
//
// Deprecated: Use Supported.
const (
	Newest = 8
	Oldest = 4
)

// A Hello is how a node introduces itself when a stream opens.
type Hello struct {
	Protocol uint32 // the oldest version that the node accepts; its only one if it sends no Newest
	Newest   uint32 // the newest version that the node speaks; 0 means Protocol
	Label    string // the cluster's label
	Ring     string // ring.Params as text; nodes with other parameters would place keys elsewhere
	ID       ring.Member
	Boot     uint64 // distinguishes the runs of a node; a later run has a larger Boot
}

// newest returns the newest version that the sender of h speaks.
func (h Hello) newest() uint32 { return max(h.Protocol, h.Newest) }

// HaveCommonVersion reports whether the nodes that sent a and b have a version that both accept.
func HaveCommonVersion(a, b Hello) bool { return a.newest() >= b.Protocol && b.newest() >= a.Protocol }

// Versions returns, as text for people, the versions that the sender of h speaks: "4", or "4 to 6".
func Versions(h Hello) string {
	if h.newest() == h.Protocol {
		return strconv.FormatUint(uint64(h.Protocol), 10)
	}
	return fmt.Sprintf("%d to %d", h.Protocol, h.newest())
}
