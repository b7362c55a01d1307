// Package snapshot saves a node's buckets, a journal of their changes, and its copy of the ledger in a directory. With them, a fleet that was stopped as a whole continues where it was.
//
// This package is part of Noria's engine. Applications do not need it.
//
// # The directory
//
// The directory belongs to one node of one cluster. The process that uses it holds a lock on the file named lock. The
// file named buckets is the last snapshot, and buckets.old the one before. A new snapshot is written to a separate file, synced,
// and then renamed to buckets. So there is an intact snapshot after a crash at any moment. If the file buckets is corrupted
// nevertheless, its checksums show that. Then it is renamed to buckets.bad, and buckets.old is used instead.
//
// # Hung disks
//
// An operation on the journal, the ledger or a new snapshot fails if the disk does not respond for 2 s, plus 1 s for each 4 MiB of unsynced
// data, up to 30 s. Until that operation returns, all others fail immediately.
//
// # Markers
//
// Two marker files have one line of text each, and older releases ignore them. The file ledger.damaged exists while the ledger may
// lack confirmed changes. The file upgraded has the number of members in the last snapshot that was saved without a journal.
//
// # The format, version 1
//
// A file is the text "noria\n", a byte with the version, and frames. A frame is the length of the body and its CRC-32C,
// both as four bytes in little endian, and the body. A body begins with a letter:
//
//	h  the first frame: node, label and ring as texts, boot, wall time of writing, number of members
//	p  a part of a partition: its number, the wall time at which it was saved, and a message of package core
//	e  the last frame: number of frames with p
//
// Numbers are varints, wall times are ns since the Unix epoch, and texts have their length before them. All frames of
// one partition follow each other, in ascending order of partitions. Later versions of this package can read version 1
// too.
//
// # The format, version 2
//
// Version 2 adds the file named ledger, which exists from the first entry of the ledger on. The files of buckets stay as in
// version 1, including the byte with their version. So a release that knows only version 1 loads the buckets, and neither reads nor
// changes the ledger.
//
// The file ledger is the text "noria\n", the byte 2, a frame h of which only node and label count, and any number of frames
//
//	l  a batch of entries: a message of package cluster/internal/reconcile
//
// The ledger is the merge of all batches, in any order. A change appends frames and syncs the file. From time to time the file is
// written whole to ledger.new, synced and renamed. A reader skips a torn or corrupted frame, and goes on with the next intact one.
//
// # The format, version 3
//
// Version 3 adds the journal, in files named journal.1, journal.2 and so on. Each run and each snapshot begins the next file. The
// frame h of a snapshot ends with the number of that file, and the snapshot also has replicas. Older releases ignore that number and
// the journal, and load the snapshot. A file is removed when neither buckets nor buckets.old needs it.
//
// A file of the journal is the text "noria\n", the byte 3, a frame h, and any number of frames
//
//	j  a wall time and a message of package core
//
// A reader skips damage as in the ledger. Libraries for such logs keep numbered entries for a consensus protocol, and most refuse a
// file with a corrupted entry. The journal needs no index, and has to keep what follows the damage.
//
// # The format, version 4
//
// Version 4 adds the file named voters, which older releases ignore. It is the text "noria\n", the byte 4, a frame h of which only
// node and label count, and one frame
//
//	v  the voter set and this node's vote on its successor: a record of package cluster/core/internal/quorum
//
// Each change is written to voters.new, synced and renamed.
//
// # The format, version 5
//
// Version 5 adds history to the messages of package core: sliding windows, bans and strikes. Older releases would take such a message
// for damage, and lose the other buckets in it. So a snapshot or a journal file has the version byte 5 if, and only if, it has such a
// message, and they refuse to open it. The byte is overwritten in place: in a snapshot before the rename, and in the journal before
// the first such frame. A snapshot has one more kind of frame, which e also counts:
//
//	P  like p, for a message with history
package snapshot
