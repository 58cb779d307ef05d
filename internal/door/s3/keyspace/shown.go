package keyspace

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A mount keeps no version of some of its saves, such as temporary files. So that no id that a client has got is lost that
// way, a save is marked as shown before its id is given out. That takes one small write for each save,
// and one sync for each batch of them.

// Limits on marking saves.
const (
	showsPerBatch = 250
	maxShowTries  = 3 // a file that keeps changing is being written
	// maxShowWait keeps a read from waiting long for a write: for the drives, or for the holder of a delegation.
	maxShowWait = 3 * time.Second
)

// IsUnshownSave reports whether o needs Show before its id is given out, in a bucket with versioning. enabled is false
// if that is suspended.
func (o *Object) IsUnshownSave(enabled bool) bool {
	if o.Noncurrent || !o.Record.IsUnshownSave() || !enabled && o.Record.Version == "" { // the null version is then meant to be replaced
		return false
	}
	return !strings.Contains("/"+o.Key, "/"+fsapi.TempPrefix) // an unfinished upload of another door
}

// Show durably marks current versions as shown. It reports false if one of them is not certain to be kept, as when it
// has changed since its lookup.
func (b *Bucket) Show(ctx context.Context, list ...*Object) bool {
	if len(list) == 0 {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, maxShowWait)
	defer cancel()
	kept := true
	for part := range slices.Chunk(list, showsPerBatch) {
		err := b.markShown(ctx, part...)
		if err == nil || errors.Is(err, fsapi.ReadOnly) { // then no mount can replace them
			continue
		}
		if !LostRace(err) && !errors.Is(err, fsapi.Quota) {
			return false
		}
		for _, o := range part {
			kept = b.showAgain(ctx, o) && kept
		}
	}
	return kept
}

// showAgain is Show after a new lookup.
func (b *Bucket) showAgain(ctx context.Context, o *Object) bool {
	for range maxShowTries {
		now, err := b.FindVersion(ctx, o.Key, o.ID)
		if err != nil || !now.IsUnshownSave(true) {
			return err == nil
		}
		if err := b.markShown(ctx, now); !LostRace(err) {
			return err == nil
		}
	}
	return false
}

func (b *Bucket) markShown(ctx context.Context, list ...*Object) error {
	ops := make([]vfs.Op, len(list))
	for i, o := range list {
		rec, path := o.Record, o.Path
		if path == "" { // from an Iterator
			p, err := Locate(o.Key)
			if err != nil {
				return err
			}
			path = b.filePath(&p)
		}
		rec.Shown = true
		value, err := rec.Encode()
		if err != nil {
			return err
		}
		ops[i] = vfs.Op{Kind: vfs.OpXattr, Path: path, To: vfs.ObjectXattr, Data: value, IfIno: o.Attr.Ino, IfChange: o.Attr.Change}
	}
	dirSync := vfs.DirSync{Dir: b.Root.Ino}
	if _, err := dirSync.Batch(ctx, b.FS, b.ServerCred, ops); err != nil {
		return err
	}
	return dirSync.Wait(ctx, b.FS)
}
