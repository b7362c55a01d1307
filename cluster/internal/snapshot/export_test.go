package snapshot

// OpenFS is Open on another filesystem.
var OpenFS = openFS
