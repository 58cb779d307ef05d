// Package fsapi defines the types that all layers share: identifiers (Ino, VolumeID, ChunkID, SegmentID, Fence), Attr,
// Dirent, Extent, Location, Cred, and the error kinds. It must not know how any of them is stored, sent or computed.
//
// Comments and tests cite Strake's invariants as D1, D2 and so on. docs/internals/promises.md defines them.
package fsapi
