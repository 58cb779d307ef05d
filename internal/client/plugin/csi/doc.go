// Package csi is a driver of Kubernetes' Container Storage Interface: it makes volumes on a
// Strake server, of which it is a client, and mounts them on nodes.
//
// It owns: where volumes and snapshots lie on the server, what a storage class may say, and
// how nodes mount and attach. It must not know Strake's configuration.
//
// # Where things lie
//
// All volumes of a storage class are directories of one Strake volume, so that one export
// serves all of them, and clones share their content:
//
//	/csi/volumes/NAME/volume.json    what the volume is
//	/csi/volumes/NAME/data/          its files, with their quota and policy
//	/.nbd/NAME                       instead of data, for a volume that is a disk
//	/csi/snapshots/NAME/             snapshot.json, and data once it is complete
//	/csi/new/NAME                    what becomes the data of a volume
//
// A volume appears in one transaction, when it is complete. Each step before that may be
// repeated.
//
// # Snapshots
//
// A snapshot of Strake holds a whole Strake volume, with what others have deleted since, and
// there is a bound to their number. So the driver takes one, copies the one directory or disk out
// of it, which shares all content, and gives it up. The moment is that of the first call,
// however often the copying is broken off.
//
// # Mounts
//
// A node mounts the files of a volume once, in a directory of the staging path. Each pod gets a bind mount of that, in a peer
// group of its own.
//
// # State
//
// The driver has none. What there is to know is on the server and in the kernel of the
// node. A driver that was killed goes on when its caller asks again.
package csi
