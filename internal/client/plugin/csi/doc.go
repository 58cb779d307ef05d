// Package csi is a Container Storage Interface (CSI) driver for Kubernetes. It is a client of a Strake server:
// the Controller service provisions volumes over the REST API, and the Node service mounts them with FUSE, NFS
// or 9P, or attaches them with NBD. "CO" is the specification's term for the caller, the container orchestrator.
//
// It owns: the layout of volumes and snapshots on the server, the parameters of a storage class, and mounting
// and attaching on nodes. It must not know Strake's configuration.
//
// # Layout
//
// All CSI volumes of a storage class are in one Strake volume, so that one export serves them all and clones
// share data. A filesystem volume is a directory with a quota. A block volume, or disk, is a file.
//
//	/csi/volumes/NAME/volume.json    the volume's record
//	/csi/volumes/NAME/data/          the content of a filesystem volume
//	/.nbd/NAME                       the content of a block volume
//	/csi/snapshots/NAME/             snapshot.json, and data once the snapshot is ready to use
//	/csi/new/NAME                    the content of a volume that is being provisioned
//
// One transaction writes the record and renames the content into place, so a partial volume is never visible.
// Every step before that transaction is idempotent.
//
// # Snapshots
//
// A Strake snapshot pins the data of a whole Strake volume, including that of other CSI volumes, and the number
// of snapshots is limited. The driver therefore takes a temporary one, clones one directory or disk out of it,
// and deletes it. A retry reuses the temporary snapshot, so the result shows the state at the first call.
//
// # Mounts
//
// A node mounts a filesystem volume once, in a subdirectory of the staging path. Each pod gets a bind mount of
// it in a separate peer group.
//
// # State
//
// All state is on the server or in the node's kernel. After a crash, the CO's retry resumes the operation.
package csi
