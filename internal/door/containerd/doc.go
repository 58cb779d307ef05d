// Package containerd implements containerd's Content service over gRPC, as a proxy plugin of type "content". It
// stores content-addressed blobs, such as image layers, in a directory of a volume.
//
// It owns: the calls of that service and the layout of the directory. It must not know how a volume stores data,
// or how images are structured.
//
// # Layout
//
//	blobs/sha256/HEX   a committed blob; likewise for sha384 and sha512
//	ingest/HEX         an ingest; HEX is the SHA-256 of its ref
//
// An ingest is a resumable upload, identified by a ref that the client chooses. The blobs directory has the
// layout of containerd's local store and of an OCI image, so blobs can also be copied in and out as plain files.
// Labels and other metadata are JSON in an extended attribute of each file.
//
// # Durability
//
// A commit verifies the size and digest, syncs the data, sets the labels, renames the file into blobs and syncs
// the directory before it replies. The hash state is never stored: a resumed ingest is hashed again from its
// file, so the digest covers the bytes that actually survived an interruption.
//
// # Locks
//
// A ref has at most one writer. store.mu guards the set of locked refs and is never held during I/O.
// store.labelsMu serializes updates of labels.
package containerd
