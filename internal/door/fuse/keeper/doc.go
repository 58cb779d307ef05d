// Package keeper keeps a FUSE connection alive between the processes that serve it. Each mount has a keeper: a small
// process with copies of /dev/fuse and of the mountstate.State. It does nothing while the mount's owner runs. After
// that it parks the connection until the next owner takes it, or mountstate.Header.Timeout has passed.
//
// systemd ends a keeper with its service. There the descriptors are also in the service's file descriptor store, from
// which Revive starts a new keeper.
//
// The package owns that process, its socket and the store's entries. It must not know how requests are served.
//
// # Protocol
//
// A keeper listens on a Unix socket that is named after the mount's device number. It answers a connection with one
// byte: msgBusy, or msgTake with the descriptors. The taker is then its owner. An owner sends msgQuit to end a keeper,
// and closes the connection to park. A keeper sends msgEnding if it will not outlive its owner.
//
// There are no keepers on other systems than Linux.
package keeper
