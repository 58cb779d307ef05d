// Package s3migrate copies the buckets of any S3 server (the source) into Strake (the target), with their
// versions and settings.
//
// It reads the source, finds the differences, and sends the changes in order to the import API of Strake's S3
// server (package s3import). It must not know how Strake stores objects. A Run has a bucketCopy for each
// bucket, which has a keyCopy for each key, which computes and applies a plan.
//
// A run keeps no journal. It compares the listings of both sides key by key, and each version arrives in one
// transaction, so a run after a crash is the same as one that catches up. Memory holds a page of each listing,
// and the versions of the keys in progress.
//
// # Invariants
//
//   - The source receives only GET and HEAD requests.
//   - Strake labels each imported version with its source. Versions and settings that clients wrote in Strake
//     are replaced only with Options.Overwrite.
//   - An imported version that is missing from the source's listing is deleted only if a GET confirms that it
//     is gone, and only if the source is the one that it came from (identity.go).
//   - No older version is served in place of one that could not be read.
//   - An Object Lock in the target is never weakened.
package s3migrate
