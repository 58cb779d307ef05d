//go:build linux

package model

import (
	"errors"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/api"
)

// bucketMetadata is the directory in which the S3 server keeps the bucket drive's copy of the metadata.
func bucketMetadata(w *world) string { return w.root + "/objects/bucket/strake/meta" }

// holdMetadata lets the bucket take no more metadata, until releaseMetadata. It still takes and deletes segments.
func holdMetadata(w *world, s step) error {
	if err := complete(w, s); err != nil {
		return err
	}
	dir := bucketMetadata(w)
	return errors.Join(unix.Mount(dir, dir, "", unix.MS_BIND, ""), unix.Mount("", dir, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, ""))
}

func releaseMetadata(w *world, _ step) error { return unix.Unmount(bucketMetadata(w), unix.MNT_DETACH) }

// keepOnlyBucket destroys the machine with its disks, whatever the status says, and reads everything from the bucket.
func keepOnlyBucket(w *world, _ step) error {
	disks := slices.DeleteFunc(w.drives(), func(d drive) bool { return d.bucket })
	if err := suffer(w, loss{disks, true}, true); err != nil {
		return violated("bucket", "with only the bucket left: %v", err)
	}
	return nil
}

// outrunBucket replaces a file and frees its old content while the bucket takes no metadata. The disks must get their
// space back, and the status must admit the risk. The bucket alone must then give the file as it was.
func outrunBucket(w *world, s step) error {
	if err := holdMetadata(w, s); err != nil {
		return err
	}
	old, err := explain(w, s.path)
	if err != nil {
		return err
	}
	if err := errors.Join(store(w, "rest", s.path, w.freshContent()), collect(w, s)); err != nil {
		return err
	}
	for _, d := range w.drives() {
		if id := old.Segments[0].ID; !d.bucket && strings.Contains(blobsOn(d.disk), id) {
			return violated("space", "drive %s keeps the dead segment %s because of the bucket", d.name, id)
		}
	}
	if slices.ContainsFunc(survivable(w), func(l loss) bool { return l.name() == "machine" }) {
		return violated("survival", "the bucket lacks the newest metadata, and the status says that the machine may be lost")
	}
	w.front.stop(syscall.SIGKILL)
	if err := releaseMetadata(w, s); err != nil {
		return err
	}
	return keepOnlyBucket(w, s)
}

// ackRemote gives a directory ack=remote.
func ackRemote(w *world, s step) error {
	return post(w.front, "/v1/admin/policy", api.PolicySet{Path: s.path, Policy: "ack=remote"})
}

// flushRemote creates a file under ack=remote without fsync. A flush must not end while the bucket takes no metadata.
func flushRemote(w *world, s step) error {
	if err := holdMetadata(w, s); err != nil {
		return err
	}
	if err := create(w, s); err != nil {
		return err
	}
	w.files[s.path].unsynced = false
	done := make(chan error, 1)
	go func() { done <- flush(w, s) }()
	awaitStatus(w, "the status names the bucket", func(s api.Status) bool {
		return slices.ContainsFunc(s.Problems, func(p string) bool { return strings.Contains(p, "metadata") })
	})
	select {
	case err := <-done:
		return violated("acknowledged", "the flush ended (%v) although the bucket lacks %s", err, s.path)
	case <-time.After(time.Second): // decides nothing: it is the time to do harm
	}
	return errors.Join(releaseMetadata(w, s), <-done)
}
