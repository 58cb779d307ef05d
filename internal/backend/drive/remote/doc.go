// Package remote implements a drive on another node, and the server that exports it there.
//
// It owns: the drive protocol, and who may modify a drive. It must not know how connections are made and secured, nor
// what blobs hold.
//
// # Fencing (D7)
//
// The leader sends its Term with every mutation. The server persists the highest term in the drive's file .strake/term
// before acting on it, and from then on rejects older terms with fsapi.Fenced. Mutations in flight finish before the
// term is raised. If two leaders have the same number, as clones do, the first to arrive wins.
//
// Like every drive, a remote drive also belongs to a store: see package identity. The leader reads the owner record and
// decides; the server replaces the record only if it is unchanged.
//
// # Grants
//
// A grant (drive.Grant) lets another node read or create blobs on one drive during the leader's term. It never allows
// deleting or replacing one. A grant for upkeep names its blob, so nodes without keys may bear it, and lasts until the
// leader revokes it or disconnects. A grant for offloaded flushes names none, and expires.
//
// Nodes that have the keys also read without a grant: see Server.DirectHandler.
//
// # Calls
//
// A message head is JSON, to which fields can be added; data is sent raw. Errors have the kinds of drive.Drive. Call
// numbers are stable.
//
// opAttach opens a drive and returns a handle for the other calls. After the server restarts or the drive is reopened,
// they fail with fsapi.BadHandle and have no effect; a Drive then attaches again. Writers belong to a connection, and
// are aborted when it ends.
//
// Reads with request.Inspect need no handle and do not disturb the drive's user: see Inspect.
//
// # Locks
//
//	servedDrive.opening  held while a drive is opened or closed
//	fence.mu             shared by mutations, exclusive to raise the term
package remote
