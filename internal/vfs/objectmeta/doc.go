// Package objectmeta defines the stored metadata of S3 objects and the rules for their versions.
//
// It owns: the record format, version names and ids, and how each version operation changes a key's history.
// It must not know HTTP or how files are stored: it reads through a History and returns Edits, which
// vfs/local applies in one transaction.
//
// # Records
//
// The extended attribute user.s3.object holds a stamp (fsapi.Attr.ContentStamp) in decimal, a space, and a
// Record as JSON. If another door has modified the content since, the stamp no longer matches: the stored
// checksums are ignored, and the ETag is derived from the inode number, size and content version. The stamp 1
// means that a mount wrote the content. "shown" then says that a client has got its id, so that it must be preserved.
//
// # Versions
//
// The current version of a key is the file at its path. Its id is in its record; without one it is "null".
// If the version began with a write in place, the id is derived from the record and the content version.
// The noncurrent versions of the key NAME are the files in .s3~versions/NAME next to it.
//
// The name of a noncurrent version begins with 16 hexadecimal digits that sort the newest first. They are
// followed by one of:
//
//   - 16 more digits; the whole name is the id
//   - "null"
//   - a dot and the id, if that was imported from another server or would not sort first
//
// A mount can put any file at a key, or none, so two things are derived when a key is read. A current file
// with the id of a noncurrent version gets an id based on its inode number. A key without a file has an
// implicit delete marker, unless its newest noncurrent version is a marker. Both are stored before a version
// of the key is deleted, so that a deletion never changes another version's id.
package objectmeta
