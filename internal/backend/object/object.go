// Package object defines the interface to object stores, which replace objects atomically and support
// conditional writes. Its subpackages implement it for S3, Google Cloud Storage, Azure Blob Storage, a
// directory and memory. drive/bucket and the other packages that keep state in a bucket build on it.
//
// It owns: the Store interface, the syntax of keys, write conditions, and the probe that tests whether a store
// enforces them. It must not know providers or the contents of objects.
package object

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Store is a bucket, or the objects under one prefix of a bucket. It is safe for concurrent use.
// Implementations must pass objecttest.
//
// A key consists of slash-separated components (see CheckKey). A key must not be the parent of another, as "a"
// is of "a/b"; it is unspecified which of the two writes then fails, and how. A Store is strongly consistent:
// every call, including List, observes the reads and writes that completed before it began.
//
// Errors have one of these kinds and name the store and the key:
//
//	fsapi.NotExist      the object does not exist
//	fsapi.Precondition  the condition of a Put or Commit failed; nothing was written
//	fsapi.Access        the credentials do not permit the request
//	fsapi.Unauthorized  the credentials are missing or invalid
//	fsapi.NoDevice      the bucket does not exist
//	fsapi.Archived      the object must be restored from an archive class before it can be read
//	fsapi.NoSpace       the bucket or directory is full
//	fsapi.Invalid       a bad key, offset or setting
//	fsapi.NotSupported  the store does not implement the request
//	fsapi.Interrupted   ctx was cancelled
//	fsapi.Closed        the store is closed
//	fsapi.TimedOut, fsapi.IO, fsapi.Busy, fsapi.Conflict
//	                    transient: a timeout, a broken connection or a 5xx status, throttling,
//	                    a race between conditional writes that the provider left undecided,
//	                    credentials that await renewal, an unknown error, or any response
//	                    without proof that it comes from the provider (D35)
//
// Only the transient kinds are worth retrying. The store classifies the provider's response, so callers need
// not, and has already used up its configured retries. After a transient error or Interrupted, the outcome of a
// Put, Commit or Delete is unknown: it may have taken effect, or may still do so. When the store retries a
// conditional write, it recognizes the object of its own earlier attempt, so Precondition is never caused by
// that attempt.
type Store interface {
	// Info describes the store. It does no I/O.
	Info() Info
	// Get fills p from offset off of an object, and describes the version that it read. A short read returns
	// io.EOF. With an empty p it reads nothing, but still reports NotExist.
	Get(ctx context.Context, key string, off int64, p []byte) (int, Object, error)
	// Open streams up to n bytes of an object from offset off; n must be positive. The body fails if ctx ends
	// or the transfer is too slow, and an interrupted transfer is not resumed. The caller must close the body;
	// Store.Close waits for that.
	Open(ctx context.Context, key string, off, n int64) (io.ReadCloser, Object, error)
	// Stat returns an object's size, version and modification time.
	Stat(ctx context.Context, key string) (Object, error)
	// Put sets an object to the first size bytes of body, atomically and
	// durably, if cond holds. It is one request whatever the size; body may be
	// read more than once, at any offset, until Put returns.
	Put(ctx context.Context, key string, body io.ReaderAt, size int64, cond Condition) (Version, error)
	// Create starts a sequential write of an object. size is the expected size in bytes, or 0 if unknown. ctx
	// also applies to the Writer's Write calls.
	//
	// An object of at most Info.PartSize bytes is sent in one request. A larger one is sent as a multipart
	// upload while it is being written. If the provider bills each part, the store may instead buffer the
	// object, within a memory budget, and send it in one request. A size above both limits selects a multipart
	// upload from the start. Apart from that budget, each writer buffers one part, and the store has a bounded
	// number of parts in flight.
	Create(ctx context.Context, key string, size int64, cond Condition) (Writer, error)
	// Delete removes objects durably, in as few requests as the provider allows. It ignores missing keys. After
	// an error, any of the objects may have been deleted.
	Delete(ctx context.Context, keys ...string) error
	// List calls fn for objects whose key starts with prefix and sorts after
	// `after`, in ascending order of their bytes, until fn returns an error,
	// which List returns (io.EOF: nil). fn may call the store. Some stores give all of
	// "a/" before "a-": do not use two such names where the order matters.
	List(ctx context.Context, prefix, after string, fn func(Object) error) error
	// Requests returns the request counts since the store was opened. It does no I/O.
	Requests() Requests
	// Close releases the store and aborts writers that are not committed.
	Close() error
}

// ErrRejected marks an fsapi.IO error with which the provider itself has called a request invalid. The store has not retried
// it. To a test of a feature it means "unsupported". For a request that used to work it is an outage.
var ErrRejected = errors.New("the provider rejects the request")

// Versioned is a Store whose provider may keep versions of objects.
type Versioned interface {
	// KeepsDeleted reports whether deleted objects under prefix are retained for ever, because the bucket is
	// versioned and no lifecycle rule expires them. It returns fsapi.NotSupported or fsapi.Access if the
	// bucket's settings cannot be read.
	KeepsDeleted(ctx context.Context, prefix string) (bool, error)
}

// Expiry is what the lifecycle rules of a bucket do to current objects. A greater value is worse.
type Expiry int

// The values of Expiry.
const (
	NoExpiry Expiry = iota
	Archives        // they move to a class that cannot be read at once
	Deletes
)

// Expiring is a Store whose provider may have lifecycle rules.
type Expiring interface {
	// Expiry returns the worst that a rule does to any of the store's objects. Its errors are those of Versioned.KeepsDeleted.
	Expiry(ctx context.Context) (Expiry, error)
}

// ClassChecker is a Store that can test its storage class, which small objects do not get.
type ClassChecker interface {
	// CheckClass asks the provider to accept Info.Class for an unused key. It stores nothing.
	CheckClass(ctx context.Context, key string) error
}

// Writer writes one object sequentially. It is not safe for concurrent use.
type Writer interface {
	// Write copies p. It may wait for parts written earlier.
	io.Writer
	// WriteNoCopy is like Write, but retains p, which the caller must not modify until done is called. done is
	// called at most once, possibly after Commit. After an error or an unanswered attempt it may never be
	// called, because the HTTP client may still be reading p.
	WriteNoCopy(p []byte, done func()) error
	// Commit makes the object durable and then visible, provided that the condition given to Create holds now.
	// It ends the writer even if it fails.
	Commit(ctx context.Context) (Version, error)
	// Abort discards the written data, including uploaded parts. After Commit it does nothing.
	Abort()
}

// Version identifies one content of a key: it is an ETag or a generation. It is opaque and never empty. Two
// writes of equal bytes to a key may have the same version.
type Version string

// Condition is the precondition of a Put or Commit. The zero Condition always holds.
type Condition struct {
	absent  bool
	version Version
}

// IfAbsent returns the condition that the object does not exist.
func IfAbsent() Condition { return Condition{absent: true} }

// IfVersion returns the condition that the object has version v, which must not be empty.
func IfVersion(v Version) Condition { return Condition{version: v} }

// Absent reports whether the condition is IfAbsent.
func (c Condition) Absent() bool { return c.absent }

// Version returns the argument of IfVersion, or "" for other conditions.
func (c Condition) Version() Version { return c.version }

// Object describes a stored object. List also sets Version.
type Object struct {
	Key      string
	Size     int64
	Modified time.Time // by the provider's clock; zero if unknown
	Version  Version
	// MD5 is the 16-byte checksum that the provider reports, if any. Only List sets it. It is not always the
	// MD5 of the body: S3's ETag differs under some kinds of encryption.
	MD5 string
}

// Info holds the fixed properties of a store.
type Info struct {
	Kind     string // "s3", "gcs", "azure", "dir", "mem"
	URL      string // for display and for reopening the store; contains no secret
	Class    string // the provider's storage class for large, long-lived objects; empty: the bucket's default
	PartSize int64  // bytes; see Store.Create
}

// Requests counts the requests and traffic since a store was opened, as providers bill them. Failed attempts
// are included.
type Requests struct {
	Puts    int64 // objects, parts, and the start and completion of multipart uploads
	Gets    int64
	Heads   int64
	Lists   int64 // pages
	Deletes int64 // single and batch deletions, and aborts of multipart uploads
	Retries int64 // the requests above that repeated a failed one
	Sent    int64 // body bytes uploaded
	Read    int64 // body bytes downloaded
	// ReadInBackground is the part of Read that no client waited for, where that is known.
	ReadInBackground int64
}

// MaxKey is the maximum length of a key in bytes. Providers allow 1024; the rest is left for the prefix.
const MaxKey = 512

// CheckKey returns fsapi.Invalid unless key has 1 to MaxKey bytes and consists of slash-separated components of
// [a-zA-Z0-9._=-], none of which is empty, "." or "..". No provider or file system needs such a name escaped.
func CheckKey(key string) error {
	if len(key) == 0 || len(key) > MaxKey {
		return fsapi.Errorf(fsapi.Invalid, "key of %d bytes: want 1 to %d", len(key), MaxKey)
	}
	start := 0 // of the current component
	for i := 0; i <= len(key); i++ {
		if i < len(key) && key[i] != '/' {
			if !keyByte(key[i]) {
				return fsapi.Errorf(fsapi.Invalid, "key %q has a byte outside [a-zA-Z0-9._=/-]", key)
			}
			continue
		}
		switch key[start:i] {
		case "", ".", "..":
			return fsapi.Errorf(fsapi.Invalid, "key %q has the part %q", key, key[start:i])
		}
		start = i + 1
	}
	return nil
}

func keyByte(c byte) bool {
	switch {
	case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9':
		return true
	}
	return c == '.' || c == '_' || c == '=' || c == '-'
}
