package scenario

// A Bug is a known defect of the product. It is no excuse: Check reports its violations unless told
// otherwise, and a script in testdata expects each one. Delete it here when it is fixed.
type Bug string

// KnownBugs returns all of them.
func KnownBugs() []Bug { return nil }
