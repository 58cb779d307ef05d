// Package access decides what a principal may do, through whichever door it asks (D19).
//
// A door authenticates, and serves a View: a vfs.FS that checks every operation. Rules that hold
// for everybody (versions, retention, quotas, limits) are further down, in package vfs.
//
// It owns: roles and grants, which S3 resource and action an operation is, the owners, ACLs and policies
// of buckets, and the modes of new files for which a client names none.
// A bucket is a directory at the root of the default volume, or the root of another
// volume; what lies below is its keys. It must not know protocols, nor how people sign in:
// package iam does. Its only goroutines watch holds.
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

// Volumes finds a volume; "" is the default one. fsapi.NotExist.
type Volumes interface {
	Volume(name string) (fs vfs.FS, resolved string, err error)
}

// Place is what a path is in S3. A file at the root of the default volume is in no bucket:
// its bucket is empty, and its key is its name.
type Place struct {
	Bucket string
	Key    string // empty: the bucket itself
}

// Resource is the place as policies name it, without arn:aws:s3:::.
func (p Place) Resource() string {
	if p.Key == "" {
		return p.Bucket
	}
	return p.Bucket + "/" + p.Key
}

// Checker decides for paths. Safe for concurrent use.
type Checker struct {
	volumes   Volumes
	home      string     // name of the default volume
	users     *iam.Table // nil: a uid makes nobody the owner of a bucket
	serverUid uint32
	umask     uint32
	holds     holds
	naming    *keymutex.Mutex // by account: see decision.lockNames

	mu      sync.Mutex
	buckets map[bucketKey]*Bucket // guarded by mu
}

// Option changes a default of New.
type Option func(*Checker)

// WithUsers lets a user own the buckets that have their uid and no recorded owner.
func WithUsers(users *iam.Table) Option { return func(c *Checker) { c.users = users } }

// New makes a checker. home is the name of the default volume.
func New(v Volumes, home string, options ...Option) *Checker {
	c := &Checker{volumes: v, home: home, serverUid: uint32(os.Geteuid()), umask: defaultUmask, naming: new(keymutex.Mutex), buckets: map[bucketKey]*Bucket{}}
	for _, set := range options {
		set(c)
	}
	return c
}

func (c *Checker) isDefault(volume string) bool { return volume == c.home || volume == "" }

// Place is what a path in a volume is; dir says whether a directory is there, or is to be
// made. The volume is named as it is resolved.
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
