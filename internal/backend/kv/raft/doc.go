// Package raft is the kv engine of a cluster. Every member of a group stores the whole state in its own Pebble tables,
// and Raft replicates the log of batches (Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm",
// 2014). go.etcd.io/raft implements the consensus algorithm.
//
// It owns: the on-disk log, a member's tables, checkpoints and their transfer, the leader's kv.Engine, the other
// members' kv.Follower, and the Raft membership. It must not know transactions, what keys mean, addresses,
// certificates, or which nodes may join.
//
// # Leading
//
// The leader evaluates transactions. Apply writes a batch speculatively to the leader's memtable and proposes it; Sync
// waits for a majority. These invariants make that safe:
//
//	R1 A Leader exists only after the first entry of its term is committed and applied. So it
//	   has every acknowledged batch, and no batch of an earlier term can follow.
//	R2 A batch records the term in which it was evaluated, and is proposed only in that term.
//	   Every node ignores a batch in an entry of another term (promise D10).
//	R3 Tables on disk contain only committed batches: a memtable flush waits for the log (promise D11).
//	R4 The log has every committed batch that the tables on disk lack. So uncommitted batches
//	   are discarded by reopening the tables and replaying the log.
//	R5 A node leads a term at most once. If it resigns, as after a disk failure, it hands over
//	   or restarts Raft from its disk, as after a crash.
//	R6 Safety never depends on time: Leader.Confirm asks a majority. There are no leader leases.
//
// # Disks
//
// A node's directory contains:
//
//	lock             excludes other processes
//	log/             the Raft log; see frame.go and logmarker.go for its format
//	tables-NUMBER/   the tables; the log records the current NUMBER
//	checkpoints/ID/  hard links to tables, for another node to download
//	incoming/ID/     a download in progress
//
// While its log cannot be written or its disk hangs, a node sends nothing, and the others continue without it. A log that has lost
// durable data is fsapi.Corrupt: the node's votes and acknowledgements are unknown, so it must rejoin under a new NodeID. After a
// write error the tables are reopened and the log is replayed; the node does not lead until then. A node with a damaged table must
// also rejoin. If a majority of the voters is permanently lost, Recover makes one survivor the only voter.
//
// # Goroutines and locks
//
// A node has five goroutines; Close waits for them.
//
//	loop             drives Raft and writes the log; takes requests through the inbox
//	watchdog         ends the Leader's term if the loop hangs, and measures stalls
//	replica          applies committed entries, creates and ends Leaders, replaces tables
//	logCompactor     creates checkpoints and truncates the log
//	snapshotFetcher  downloads a checkpoint from another node
//
// One more waits for the last reader of replaced tables. Locks, outermost first:
//
//	leaderStore.mu    a Leader's use of the tables
//	replica.tablesMu  replacement of the tables
//	raftLog.mu, logCompactor.mu, inbox.mu, replica.mu, commitWatermark.mu: innermost
//	timeouts.mu: also under replica.mu
package raft
