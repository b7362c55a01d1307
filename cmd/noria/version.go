package main

// The linker sets these variables when the Makefile builds the binary, and when the image is built. They are "" in other binaries.
//
//nolint:gochecknoglobals // the linker sets variables alone
var (
	stampVersion string // a version, or the output of "git describe --tags"
	stampCommit  string // hash of the commit, followed by "-dirty" if the checkout had changes
	stampDate    string // date of the commit, in the format time.RFC3339
)

// archived is a template that git archive fills in with the commit's hash and date, and the output of "git describe --tags". That
// also happens in GitHub's source archives. Go's own archives of modules keep the line as it is.
const archived = "$Format:%H %cI %(describe:tags=true,match=v[0-9]*.[0-9]*.[0-9]*)$"
