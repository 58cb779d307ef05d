// Package remote is a drive on another machine, and the server that offers it there.
//
// It owns: what is said of drives between the two, and who may change a drive. It must not know
// how connections are made and secured, nor what blobs hold.
//
// # Who may change a drive (D7)
//
// A leader opens a drive under a Term, which says it with every change. The server keeps the highest
// that it has seen, in the file .strake/term of the drive, before anything is done under it, and refuses older ones:
// fsapi.Fenced, for good. A change that is under way ends before a higher term is taken. Of two
// leaders with the same number, as copies of one have, the first to come has the term.
//
// Beside this, the place belongs to a store, as every drive does: see package identity. The leader
// reads whose it is and decides; the server marks it only if that is still so.
//
// A leader may permit another machine to write new blobs to a drive (Permit). That ends with its term, too.
// Nodes that serve clients also read without the leader: see Server.Taking.
//
// For upkeep, which nodes without keys take part in, it issues tickets (drive.Ticket): each lets its bearer read one
// blob, or create one. A ticket ends when the leader says so, with the leader's connection, and with its term.
//
// # Calls
//
// A head is JSON, to which fields can be added; data goes as it is. The answers have the kinds of
// errors of drive.Drive. Numbers of calls are stable.
//
// A drive is opened by opAttach, whose answer has a number that all other calls name. Where the
// server has started anew, or the drive was opened by somebody else, that number holds no more:
// fsapi.Stale, and nothing was done. A Drive then opens the drive again. Writers belong to a
// connection: what was not committed when it ends is dropped.
//
// Reads with the flag "look" need no open drive and disturb nobody who has it: see Inspect.
//
// # Locks
//
//	served.mu     whether a drive is open; held while it is opened and closed
//	  fence.mu    held by each change, and alone by who raises the term
package remote
