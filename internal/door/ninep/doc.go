// Package ninep serves volumes by 9P2000.L, the protocol of Linux's v9fs, to kernels and virtual
// machines.
//
// It owns: connections and their fids, how requests become calls of vfs, which request is ended
// by which, and who a client's user is. It must not know where data lies, nor how the bytes of a
// message are laid out, which is the matter of wire/ninep.
//
// # Users
//
// A client says who its user is, as with NFS. On a socket in the file system everybody who may
// open it is believed; on the network the exports say who is believed, and in what.
//
// 9P does not say in which groups a user is. The client's kernel knows, and has checked the mode
// of a file before it asks: so the server takes the user for a member of the group of what he
// uses, where he may do it as that. NFS clients are believed as much. Above the mounted directory, and in an
// export that looks groups up, he has only the groups that the server knows.
//
// # Durability
//
// A write is answered when vfs has it; Tfsync makes it durable. What was done to names is in
// order after a crash, and durable after a Tfsync of anything.
//
// # Connections
//
// A session ends with its connection, for clients do not come back to one: locks are released,
// and files removed while they were open are gone.
//
// # Goroutines
//
// Each listener has one, each connection one that reads requests, and each request one, of which
// a connection has at most as many as its window lets in. Those that wait for a lock do not
// count there: what would release it may come after them. Shutdown waits for all.
package ninep
