// Package s3 serves volumes by the protocol of Amazon S3.
//
// It owns: how requests, keys and what S3 knows of objects map to files. It must not know
// drives, nor hold anything that is not in the volume: a server that starts anew, or another
// one, goes on where this one ended.
//
// # Buckets and keys
//
// A bucket is a directory at the root of the default volume, or another volume (see package
// access). A key is a path in it, so that an object is a file, and a file an object. Names
// that begin with ".s3~" are this package's; no key shows them:
//
//	.s3~self       in a directory: the object whose key is the directory's path, as when
//	               there are keys a and a/b
//	.s3~0 .s3~1 .s3~2
//	               the parts "", "." and ".." of a key, as in a//b
//	.s3~qNAME      the part NAME, which begins with .s3~ itself, or is .strake
//	.s3~lHASH      a part that is too long for a name, or has a zero byte: the first 40
//	               digits of its SHA-256; the attribute user.s3.name has it whole
//	.s3~versions/NAME/VERSION
//	               the versions of the key NAME beside it that are not the present one
//	.s3~uploads/ID/NUMBER
//	               the parts of an upload: in the innermost directory of its key that has a quota,
//	               else at the root of the bucket. In the first case an empty .s3~uploads/ID at
//	               the root has that directory's path in the attribute user.s3.upload-in
//	.s3~tmp-…      an object that is still being received
//
// The empty object whose key ends in a slash, with which clients make folders, is a directory
// with a record. Symbolic links and special files are no objects: a link could lead out of
// what a policy allows.
//
// # Records
//
// The extended attribute user.s3.object has what S3 knows of an object: the stamp of its content
// (fsapi.Attr.ContentStamp) in decimal digits, a space, and a record as JSON. Where the content
// was changed through another door since, its entity tag and checksums are not those of the
// record: the tag is then made of the file's number, size and content version. The stamp 1 says
// that a mount wrote the content, and "arrived" when another door brought the file to its key. The
// attribute user.s3.bucket has the settings of a bucket, as JSON, and user.s3.policy its policy.
// A bucket's region, and the ARN of a webhook in MinIO's form, are only shown: an earlier release may drop them.
// Owners in the settings are iam accounts, and policy_written is the time of the policy: a user who
// was made later under a deleted name is not the principal that it names.
//
// While a bucket's ACLs are off, its "grants" hold only a marker, and "public" ignores public ACLs, with the block
// that was put in "public_set": earlier releases keep both (see access.Rules.SetOwnership). A record has an "owner" if
// that is not the bucket's. Of a retained file's record, only "tags" and "grants" can change, which package local enforces.
//
// # Encryption
//
// The file of an object with a client's key (SSE-C) is ciphertext, in the format of package ssec. Its
// record has "sse" as SSE-C/STORED/PLAIN, the sizes of the file and of the object, and its checksums
// encrypted. Otherwise "sse" and "kms_key" only say by which name the volume's encryption was asked for.
//
// # Versions
//
// VERSION begins with 16 hexadecimal digits that sort the newest version first. Then come 16 more,
// and the whole name is the version's id; or "null"; or a dot and the id, where the id itself would
// not sort first. The id of the present version is in its record; without one it is null.
//
// An imported version keeps the id that another server gave it. Its VERSION and its record have the
// digits, a dot and that id. The record's "origin" and "origin_tags" are hashes of where it came from
// and of the tags that it came with, and the bucket's "import" is a s3import.State. Without them, as after an
// earlier release has rewritten either, a migration takes the version or setting for a client's, and leaves it.
//
// This package writes versions itself. For all other doors package vfs does, which also has the
// names and ids. A directory that they have removed stays for the versions below it, marked by its
// Rdev; only this door sees it.
//
// A mount can put any file at a key, or none. So two things are derived when a key is read. A present
// file whose id a kept version has gets an id that is made of its number. A key without a file whose
// newest kept version is no delete marker has an implicit marker. Both are stored before a version
// of the key is deleted, so that no id changes by that.
package s3
