// Package s3migrate copies the buckets of any S3 server into Strake, with their versions and settings.
//
// It owns: reading the source, deciding what differs, and the order of the changes, which it sends to
// the S3 door's import (package s3import). It must not know how Strake stores objects, and it sends the
// source nothing but GET and HEAD.
//
// A run keeps no journal. It compares the listings of both sides key by key, and each version arrives
// in one transaction: so a run that follows a crash is the same as one that catches up. Memory holds a
// page of each listing, and the versions of the keys that are being worked on.
package s3migrate
