// Package raft is the kv engine of a cluster: every member of a group has the whole state
// in its own Pebble tables, and one log of batches is agreed on by a majority, by Raft
// (Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", 2014).
// Consensus itself is the library's, go.etcd.io/raft.
//
// It owns: the log on disk, the tables of a member, checkpoints and how they are copied,
// the kv.Engine of the leader and the kv.Follower of all others, who is a member. It must
// not know transactions, what keys mean, addresses, certificates, or who may join.
//
// # Leading
//
// The leader evaluates transactions. Apply shows a batch in its own tables and proposes
// it; Sync waits for a majority. What rests on this:
//
//	R1 A Leader exists when the first entry of its term is committed and applied. So it has
//	   every batch that was ever acknowledged, and none of an earlier term can follow.
//	R2 A batch is proposed only in the term in which it was evaluated, and says so; one
//	   in an entry of another term counts nowhere (D10).
//	R3 Tables on disk hold committed batches only: a flush waits for the log (D11).
//	R4 The log has every committed batch that the tables on disk lack. So tables that show
//	   what was not committed are opened again, and follow the log.
//	R5 A node leads a term once. One that gives up a term for its own reasons, as when
//	   its disk fails, begins Raft anew from its disk, as after a crash.
//	R6 No answer rests on time: Leader.Confirm asks a majority. There are no leases.
//
// # Disks
//
// A directory has
//
//	lock                who uses it
//	log/                the Raft log: frame.go has its format
//	tables-NUMBER/      the tables; the log says which number counts
//	checkpoints/ID/     links to tables, for a node that copies them
//	incoming/ID/        such a copy, until it is whole
//
// A log that cannot be written silences the node until it can: others go on. So does a disk
// that hangs. A log that lacks what was durable is fsapi.Corrupt: nobody knows what the node
// promised, so it must join again under a new number. Tables that fail are opened again and
// follow the log; the node does not lead until they do. Where a file of them is damaged, the
// node must join again, too.
// Where a majority of the voters is lost for good, Recover makes one of the rest the only
// voter.
//
// # Goroutines and locks
//
// A node has five goroutines; Close waits for them.
//
//	loop     drives Raft and writes the log. Others ask it by way of inbox.
//	guard    ends the Leader's term when the loop hangs, and measures stalls
//	replica  applies what is committed, begins and ends Leaders, replaces tables
//	keeper   makes checkpoints and keeps the log short
//	copier   copies a checkpoint from another node
//
// One more waits for the last reader of tables that were replaced. Locks:
//
//	leaderStore.mu     a Leader uses the tables
//	  replica.swap     which tables there are
//	    raftLog.mu, keeper.mu, inbox.mu, replica.mu, progress.mu, signal.mu: innermost
//	      timeouts.mu: also under replica.mu
package raft
