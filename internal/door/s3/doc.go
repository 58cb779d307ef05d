// Package s3 serves volumes through the Amazon S3 API.
//
// It owns: authentication, authorization and the HTTP and XML of each operation, and the settings of buckets. It must
// not know drives, or keep state outside the volumes: any server can continue where another one stopped.
//
// A bucket is a top directory of the default volume, or another volume (see package access). Package keyspace maps its
// keys to files, and package objectmeta defines their records and versions.
//
// # Bucket settings
//
// The extended attribute user.s3.bucket holds the settings as JSON, and user.s3.policy the bucket policy. Owners are iam
// accounts. policy_written is the time of the policy: a user created later under a deleted name is not the principal
// that it names. The region, and a webhook's ARN in MinIO's format, are only labels; an earlier release may drop them.
//
// While ACLs are disabled, "grants" holds only a marker and "public" ignores public ACLs; the block that the client set
// is in "public_set". Earlier releases preserve both (see access.Rules.SetOwnership).
//
// In a rule of "life", earlier releases ignore "all_days", "marker_days", and "old_keep" without "old_days", and drop the
// first two when they change a setting. Either way they delete less.
//
// "import" is an s3import.State. If an earlier release has dropped it, or a record's "origin", a migration assumes that a
// client wrote the setting or version and leaves it alone.
//
// # Encryption
//
// The file of an SSE-C object is ciphertext in the format of package ssec, and the checksums in its record are encrypted.
// For other objects, "sse" and "kms_key" only record under which name the client asked for the volume's encryption.
package s3
