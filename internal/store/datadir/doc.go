// Package datadir manages the local state that a process needs before it can serve, check or rebuild a store.
//
// It owns the layout and lock of a data directory, the keyring with its passwords and keys, and the layout of a
// bucket that holds a whole store. It must not know metadata, the content of drives, volumes or doors. Those
// belong to the leader, which may change while this process runs.
//
// # Data directory
//
//	lock           one process at a time
//	password       the generated password, mode 0600; absent where one was given
//	protected      if it exists, that file is in /dev/shm instead (protect.go)
//	keyring        data keys, wrapped by a password, a key file, services
//	NAME.copy      the second copy of a file that a start needs (vital.go)
//	meta/          the metadata engine
//	meta.*/        metadata that a restore is building, or has replaced (restored.go)
//	bucket/        instead of meta/: the cache of a bucket that holds the whole store
//	intent/        changes that an outage has kept from their drives or their bucket
//	drives/main/   the first drive
//	cluster/       the node's cluster membership
//	raft/          instead of meta/: a voter's replicated metadata
//	groups/N/      the same layout for this node's member of metadata group N
//	run/           the administration socket, mode 0700
//	token          the first bearer token, mode 0600
//	credentials    the first access key, mode 0600
package datadir
