// Package access authorizes operations on files, with the same result for every door (protocol frontend; D19).
//
// A door authenticates its client and then serves a View, a vfs.FS that checks every operation. The view
// translates the operation into an S3 action on a bucket and key, and evaluates policies and ACLs for it. A
// bucket is a top-level directory of the default volume, or the root of any other volume; the paths below it
// are its keys. Rules that bind all clients (versioning, retention, quotas, limits) are enforced below the
// view, in package vfs.
//
// The package also defines roles and grants, reads the owners, ACLs and policies of buckets, and chooses the
// default modes of new files. It must not depend on protocols or on authentication, which is in package iam.
// Its goroutines only recheck holds and renew a Lease.
package access

import (
	"os"
	slashpath "path"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/keymutex"
	"github.com/strakefs/strake/internal/vfs"
)

// Volumes looks up a volume by name, where "" means the default volume. An unknown name gives fsapi.NotExist.
type Volumes interface {
	Volume(name string) (fs vfs.FS, resolved string, err error)
}

// Place is the S3 bucket and key of a path. A file in the root of the default volume belongs to no bucket, so
// its Bucket is empty and its Key is its name.
type Place struct {
	Bucket string
	Key    string // empty: the bucket itself
}

// Resource returns the resource name that policies match, without the prefix arn:aws:s3:::.
func (p Place) Resource() string {
	if p.Key == "" {
		return p.Bucket
	}
	return p.Bucket + "/" + p.Key
}

// Checker creates views, caches the access rules of buckets, and tracks the work that a revocation must cancel.
// It is safe for concurrent use.
type Checker struct {
	volumes       Volumes
	defaultVolume string
	users         *iam.Table // if nil, bucket ownership is never inferred from a uid
	serverUid     uint32
	umask         uint32
	holds         holds
	flawed        flawedBuckets
	nameLocks     *keymutex.Mutex // by account: see decision.lockNames

	mu      sync.Mutex
	buckets map[bucketKey]*Bucket // guarded by mu
}

// Option changes a default of New.
type Option func(*Checker)

// WithUsers lets a user own the buckets that have their uid and no recorded owner.
func WithUsers(users *iam.Table) Option { return func(c *Checker) { c.users = users } }

// New returns a Checker for the given volumes.
func New(v Volumes, defaultVolume string, options ...Option) *Checker {
	c := &Checker{
		volumes: v, defaultVolume: defaultVolume, serverUid: uint32(os.Geteuid()), umask: defaultUmask,
		nameLocks: new(keymutex.Mutex), buckets: map[bucketKey]*Bucket{},
	}
	for _, set := range options {
		set(c)
	}
	return c
}

func (c *Checker) isDefault(volume string) bool { return volume == c.defaultVolume || volume == "" }

// Place maps a path to its bucket and key. volume must be a resolved name. dir is true if the path is a
// directory or is about to become one.
func (c *Checker) Place(volume, path string, dir bool) Place {
	path = strings.Trim(slashpath.Clean("/"+path), "/") // a/../b is b, as for the volume
	if !c.isDefault(volume) {
		return Place{Bucket: volume, Key: path}
	}
	top, key, below := strings.Cut(path, "/")
	if !below && !dir {
		return Place{Key: top}
	}
	return Place{Bucket: top, Key: key}
}
