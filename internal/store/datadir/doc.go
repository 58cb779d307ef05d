// Package datadir is what a process has before it opens a store, whether it goes on to serve
// it, to check it or to make it anew.
//
// It owns: the layout of a data directory and its lock, the keyring with all that opens
// it, and the parts of a bucket that holds a whole store. It must not know metadata,
// drives' contents, volumes or doors: they belong to whoever runs the store, and that may
// change while this process lives.
//
// # Data directory
//
//	lock           one process at a time
//	password       the generated password, mode 0600; absent where one was given
//	protected      if it exists, that file is in /dev/shm instead (protect.go)
//	keyring        data keys, wrapped by a password, a key file, services
//	NAME.copy      the second copy of a file that a start needs (vital.go)
//	meta/          the metadata engine
//	bucket/        instead of it, what is cached of the bucket that has everything
//	drives/main/   the first drive
//	cluster/       instead of a store: the membership of a node that only lends its drives
//	raft/          instead of meta/: metadata that is kept with other nodes
//	groups/N/      the same again, of this node's part in another group of the cluster
//	run/           the administration socket, mode 0700
//	token          the first bearer token, mode 0600
//	credentials    the first access key, mode 0600
package datadir
