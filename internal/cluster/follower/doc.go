// Package follower answers reads from a node's own copy of the metadata, and keeps them linearizable (Ongaro, "Consensus:
// Bridging Theory and Practice", 6.4).
//
// It owns: read barriers and how requests share them, and the choice between this node and the leader for each call. It
// must not know any door's protocol, how the leader is reached, or where bytes are stored.
//
// # A read
//
//  1. The request waits for a barrier that was sent after it arrived. The leader confirms its term with a majority
//     (ReadIndex), and returns its last batch and the inodes that are newer in some memory (local.FS.DirtyInodes).
//  2. The node waits until it has applied that batch.
//  3. The request pins the metadata, and reads it through a read-only local.FS of its own. So there is no cache to
//     invalidate, and a node without readers does no work. Files that have changed since step 1 count as dirty.
//
// A call goes to the leader if it meets a dirty inode or fails for a reason that may be this node's, and so do the
// request's later calls on that volume: it never goes back in time. Files above maxFileBytes are opened at the leader, too, which keeps
// their content for a slow reader (D4, D23). Without a barrier everything goes to the leader, so a node that is cut off
// answers nothing.
//
// Each metadata group has its own copy on the node, and its own barriers.
package follower
