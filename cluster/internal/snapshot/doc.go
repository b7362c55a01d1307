// Package snapshot persists a node's buckets, a journal of their changes, and its ledger
// (replicated overrides, grants and API keys), so that state survives a full-cluster restart.
//
// # The directory
//
// A directory belongs to one node of one cluster, whose process locks the file "lock". "buckets" is
// the latest snapshot and "buckets.old" the previous one. Snapshots are written to a temporary
// file, synced and renamed, so a crash always leaves an intact one. If "buckets" fails its
// checksums, it becomes "buckets.bad" and "buckets.old" is used.
//
// # Power loss
//
// A file is synced before it is renamed, and the directory before a new name is relied on. A failed
// fsync may have dropped data, so the file is replaced. After a process crash, the files that a run
// recovers may still be unsynced, so it syncs the journal and rewrites the ledger.
//
// # Hung disks
//
// Journal, ledger and snapshot writes time out after 2 s, plus 1 s per 4 MiB of unsynced data, up
// to 30 s. Until the hung operation returns, all others fail immediately.
//
// # Markers
//
// These are one-line files. "ledger.damaged" exists while the ledger may lack confirmed changes.
// "upgraded" has the member count of the last snapshot saved without a journal.
//
// # Format 1
//
// Each format adds to the one before. Stored data of every format stays readable.
//
// A file is "noria\n", a version byte, and frames. A frame is the body's length and CRC-32C (4
// bytes each, little-endian), then the body, which begins with a type letter:
//
//	h  first frame: node, label and ring strings, boot, write time, member count
//	p  part of a partition: its number, save time, and a core message
//	e  last frame: number of p frames
//
// Numbers are varints, times are Unix nanoseconds, and strings are length-prefixed. Frames are
// sorted by partition.
//
// # Format 2
//
// The file "ledger" is created with the first entry. It has version 2, an h frame (only node and
// label matter), and any number of:
//
//	l  batch of entries: a cluster/internal/reconcile message
//
// The ledger is the merge of all batches, in any order. Changes are appended and synced. Compaction
// writes "ledger.new", syncs and renames it. Readers skip torn or corrupt frames.
//
// # Format 3
//
// The journal is "journal.1", "journal.2" and so on. Each run and each snapshot starts a new file,
// whose number ends the snapshot's h frame. Snapshots also include replicas. A file is removed
// once neither snapshot needs it. It has an h frame, and any number of:
//
//	j  a wall time and a core message
//
// Readers skip damage as in the ledger. WAL libraries do not fit: they index entries for consensus,
// and most reject a corrupt file instead of keeping what follows the damage.
//
// # Format 4
//
// The file "voters" has version 4, an h frame (only node and label matter), and one:
//
//	v  the voter set and this node's vote on its successor: a cluster/internal/core/internal/quorum record
//
// Each change is written to "voters.new", synced and renamed.
//
// # Format 5
//
// Core messages may carry history: sliding windows, bans and strikes (ban counts). Snapshots and
// journals are written with version 5. Stored data may also have snapshots of version 1, journals of
// version 3, and a frame type that e also counts:
//
//	P  the same as p
package snapshot
