package store

// A recordKind says what an entry of a Store is. Besides buckets and reservations, a Store keeps
// other facts in the same two forms, State and Reserved. That gives them replication, handoff and
// persistence, also through releases that do not know them.
//
// To add a kind, give it a row in kindTable and an encoding in encoding.go.
type recordKind uint8

// The kinds of a State, which kindOf reads from its key, and those of a Reserved.
const (
	kindBucket      recordKind = iota // an ordinary key's bucket
	kindGateway                       // a value that a gateway stores as a debt, such as a response's usage
	kindParked                        // a key's debt under a quota or window that it has left: see parked.go
	kindClosing                       // a budget's debt in the previous period: see closing.go
	kindShare                         // the part of a key's debt that one diverged copy (branch) admitted: see branch.go
	kindBranch                        // the partition's current branch
	kindFork                          // why a branch began: see Fork
	kindEnded                         // the branches that have ended: see ended.go
	kindAncestor                      // an earlier copy that the partition includes: see Ancestor
	kindLoss                          // the version of buckets that a failover lost: see Loss
	kindNewMetadata                   // partition metadata of a later release, which is passed on unread

	kindReservation     // an ordinary reservation or slot
	kindReservationCopy // a reservation's copy under a parked or closing record: see parkedreserve.go
	kindHold            // the right to refund a charge: see Hold

	kindCount
)

// kindRules says how a Store treats one kind.
type kindRules struct {
	scope         recordScope
	count         countRule
	evict         evictRule
	list          listRule
	merge         mergeRule
	isBookkeeping bool // see IsBookkeeping
}

// The rows have no field names, so the compiler rejects one that omits a rule.
var kindTable = [kindCount]kindRules{ //nolint:gochecknoglobals // read-only, and Go has no constant arrays
	kindBucket:      {scopeRequest, countPerLimit, evictByLimit, listByKey, mergeSum, false},
	kindGateway:     {scopeRequest, countPerStore, evictAsRate, listByKey, mergeMax, true},
	kindParked:      {scopeOwner, countPerLimit, evictByLimit, listByOwner, mergeSum, false},
	kindClosing:     {scopeOwner, countNever, evictNever, listAsPrevious, mergeSum, false},
	kindShare:       {scopePartition, countNever, evictNever, listNever, mergeShare, true},
	kindBranch:      {scopePartition, countNever, evictNever, listNever, mergeBranch, true},
	kindFork:        {scopePartition, countNever, evictNever, listNever, mergeMax, true},
	kindEnded:       {scopePartition, countNever, evictNever, listNever, mergeMax, true},
	kindAncestor:    {scopePartition, countNever, evictNever, listNever, mergeMax, true},
	kindLoss:        {scopePartition, countNever, evictNever, listNever, mergeMax, true},
	kindNewMetadata: {scopePartition, countNever, evictNever, listNever, mergeMax, true},

	// These are stored outside the hash table, so evictions and listings never see them.
	kindReservation:     {scopeRequest, countAsReservation, evictNever, listNever, mergeRound, false},
	kindReservationCopy: {scopeOwner, countAsCopy, evictNever, listNever, mergeRound, false},
	kindHold:            {scopeRequest, countNever, evictNever, listNever, mergeHold, false},
}

func (k recordKind) rules() *kindRules { return &kindTable[k] }

// A recordScope says what a record belongs to.
type recordScope uint8

const (
	scopeRequest   recordScope = iota // requests name its key; only such a bucket can start empty after a loss
	scopeOwner                        // it is attached to a request's key, its owner, and is found through that key
	scopePartition                    // it is merge metadata of the partition: see WithoutLineage
)

// A countRule says which bounds of Config a record counts against.
type countRule uint8

const (
	countNever         countRule = iota // none, or it could crowd out buckets; but see claimShareRoom
	countPerLimit                       // MaxKeys and LimitKeys
	countPerStore                       // MaxKeys only
	countAsReservation                  // MaxReservations
	countAsCopy                         // maxParked times MaxReservations
)

// An evictRule says how a record with a debt makes room at MaxKeys.
type evictRule uint8

const (
	evictNever   evictRule = iota
	evictByLimit           // as a quota or as a rate, depending on its limit: see isQuota
	evictAsRate            // whatever its limit, because its users detect a loss
)

// A listRule says which listing shows a record.
type listRule uint8

const (
	listNever      listRule = iota
	listByKey               // Store.Find and Scan.Keys
	listByOwner             // the same, under the owner's key: see representsOwner
	listAsPrevious          // Scan.Previous
)

// A mergeRule says how Store.Restore combines the records of two copies that both have a branch.
// Without branches, every State merges by maximum.
type mergeRule uint8

const (
	mergeMax    mergeRule = iota // the larger debt wins
	mergeSum                     // the branches' spend adds up if the limit has a period; otherwise as mergeMax
	mergeShare                   // only together with the debt that it is part of
	mergeBranch                  // the later branch wins, and the earlier one's spend becomes shares
	mergeRound                   // the higher Reserved.Round wins; in a tie, the ended reservation
	mergeHold                    // into the holds of its charge
)

// IsBookkeeping reports whether key stores a gateway record, such as a background response's usage.
// Such buckets limit nobody, are never shared, and are excluded from decision counts and hot key
// lists.
func IsBookkeeping(key string) bool { return kindOf(key).rules().isBookkeeping }
