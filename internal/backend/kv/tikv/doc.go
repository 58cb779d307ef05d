// Package tikv is the kv engine that stores its state in a TiKV cluster. Batches are buffered in memory until they are
// committed there. FORMAT.md describes the keys.
//
// It owns: the keys below its prefix, the kv.Store over them, writer fencing, and the connection. It must not know kv's
// transactions, what keys mean, or passwords.
//
// # Fencing
//
//	T1 The head record names the writer. A takeover replaces it and rewrites the position
//	   key in one transaction.
//	T2 Every later transaction reads the head and writes the position. So an old writer's
//	   transaction either conflicts with the takeover or reads the new writer's ID. Both
//	   end in fsapi.Fenced.
//	T3 A batch is never split, and commits atomically with its position. Transactions are
//	   serial, so TiKV always contains a prefix of the log.
//	T4 A transaction with an unknown outcome is repeated. The position shows whether it had
//	   committed; if not, rewriting the position keeps it from committing later.
//
// # Reading
//
// A view is a TiKV timestamp overlaid with layers, which are in-memory maps of later writes. Each layer is committed as
// one transaction; new views then use its commit timestamp and omit the layer. There is only one writer, so values read
// from TiKV can be cached until this process changes them.
//
// TiKV garbage-collects old versions. So the store periodically advances its read timestamp, and registers the oldest
// one in use as a safe point with PD.
//
// # Goroutines and locks
//
// A store has one goroutine, which checks for a takeover; Close stops it. The TiKV client has its own.
//
//	store.commitMu  one transaction at a time
//	  store.mu      changes of the view: Apply, the end of a transaction
//	  readCache.mu
//	timestampPins.mu
package tikv
