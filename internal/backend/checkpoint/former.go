package checkpoint

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file keeps the keyring and metadata of the stores that had a drive before its present owner (D32). They move from
// meta/ to former/STORE/, where nothing expires, and move back when that store gets the drive again. Blobs move one at a
// time, so a nearly full drive has the space. At every step, Formers.View shows each store all of its blobs.

// FormerPrefix begins the names of the blobs of former owners. The store's id in hexadecimal and a slash follow.
const FormerPrefix = "former/"

// Empty blobs in the directory of a former owner.
const (
	markMoving = "moving" // all that is left in meta/ is this store's, too
	markTaken  = "taken"  // the move has ended. It also identifies a store that had no metadata on the drive
)

func formerDir(store string) string { return FormerPrefix + store + "/" }

// Formers maps the ids of a drive's former owners to their blobs, by the name below the store's directory.
type Formers map[string]map[string]drive.Blob

// ListFormers lists the blobs of a drive's former owners.
func ListFormers(ctx context.Context, d drive.Drive) (Formers, error) {
	all := Formers{}
	err := d.List(ctx, FormerPrefix, "", func(b drive.Blob) error {
		store, name, ok := strings.Cut(strings.TrimPrefix(b.Name, FormerPrefix), "/")
		if !ok {
			return nil
		}
		if all[store] == nil {
			all[store] = map[string]drive.Blob{}
		}
		all[store][name] = b
		return nil
	})
	return all, err
}

// moving returns the store whose move out of meta/ was interrupted, or "".
func (f Formers) moving() string {
	for store, blobs := range f {
		if _, ok := blobs[markMoving]; ok {
			return store
		}
	}
	return ""
}

// SetAside frees meta/ for the store own, which has just claimed the drive from the store previous; "" if that is unknown. It
// moves nothing if storeKey opens all that is there. It returns the directory that it has filled, or "". No Shipper may get the drive
// until it has succeeded; after an error or a crash, call it again.
func SetAside(ctx context.Context, d drive.Drive, previous, own string, storeKey []byte) (dir string, err error) {
	ctx = drive.LastResort(ctx) // each copy is followed by a deletion
	formers, err := ListFormers(ctx, d)
	if err != nil {
		return "", err
	}
	switch interrupted := formers.moving(); {
	case interrupted == own: // meta/ is still this store's, and BringBack completes it
		return "", nil
	case interrupted != "": // no owner since has got far enough to write there
		return moveOut(ctx, d, interrupted)
	case previous == own:
		return "", nil
	}
	foreign, err := IsForeign(ctx, d, storeKey)
	switch {
	case err != nil:
		return "", err
	case !foreign && previous == "":
		return "", nil
	case !foreign:
		return "", d.Replace(ctx, formerDir(previous)+markTaken, nil)
	case previous == "": // any name will do that no other store has
		for i := 1; previous == "" || formers[previous] != nil; i++ {
			previous = fmt.Sprintf("%032x", i)
		}
	}
	if err := d.Replace(ctx, formerDir(previous)+markMoving, nil); err != nil {
		return "", err
	}
	return moveOut(ctx, d, previous)
}

// IsForeign reports whether a drive has blobs in meta/ without proof that they are of the store with this key. The proof is
// that the key opens every epoch.
func IsForeign(ctx context.Context, d drive.Drive, storeKey []byte) (bool, error) {
	epochs := map[uint64][]blobID{}
	empty := true
	err := d.List(ctx, Prefix, "", func(b drive.Blob) error {
		empty = false
		if id, ok := parseName(b.Name); ok {
			epochs[id.epoch] = append(epochs[id.epoch], id)
		}
		return nil
	})
	if err != nil || empty {
		return false, err
	}
	for _, blobs := range epochs {
		if opens, err := opensNewestEpoch(ctx, d, blobs, storeKey); err != nil || !opens {
			return true, err
		}
	}
	return len(epochs) == 0, nil
}

// proofAttempts is how many blobs must fail to open before the key gets the blame, and not damage.
const proofAttempts = 4

// opensNewestEpoch reports whether a key opens one of the last blobs in the highest epoch of a list.
func opensNewestEpoch(ctx context.Context, d drive.Drive, list []blobID, key []byte) (bool, error) {
	list = slices.SortedFunc(slices.Values(list), func(a, b blobID) int { return compareByEnd(b, a) })
	for i, id := range list {
		if i == proofAttempts || id.epoch != list[0].epoch {
			break
		}
		_, err := stampOf(ctx, id, []drive.Drive{d}, key)
		if err == nil {
			return true, nil
		}
		if !fsapi.IsDamage(err) && !errors.Is(err, fsapi.NotSupported) { // an outage proves nothing (D28)
			return false, err
		}
	}
	return false, nil
}

// moveOut moves all of meta/ to the directory of a store that has markMoving, and returns that directory.
func moveOut(ctx context.Context, d drive.Drive, store string) (string, error) {
	var blobs []drive.Blob
	if err := d.List(ctx, Prefix, "", func(b drive.Blob) error { blobs = append(blobs, b); return nil }); err != nil {
		return "", err
	}
	dir := formerDir(store)
	for _, b := range slices.Backward(blobs) { // the keyring first
		to := dir + strings.TrimPrefix(b.Name, Prefix)
		if drive.CheckName(to) != nil { // no store wrote it, and none deletes it
			continue
		}
		if err := moveBlob(ctx, d, b, to); err != nil {
			return "", err
		}
	}
	if err := d.Replace(ctx, dir+markTaken, nil); err != nil {
		return "", err
	}
	return dir, drive.DeleteMany(ctx, d, []string{dir + markMoving})
}

// BringBack returns the blobs of a former owner to meta/, if it has any. Call it after that store has claimed the drive and
// SetAside has succeeded. After an error or a crash, call it again.
func BringBack(ctx context.Context, d drive.Drive, store string) error {
	ctx = drive.LastResort(ctx)
	formers, err := ListFormers(ctx, d)
	if err != nil || formers[store] == nil {
		return err
	}
	for name, b := range formers.blobsOf(store) {
		if err := moveBlob(ctx, d, b, name); err != nil && !fsapi.IsDamage(err) { // an unreadable one is safe where it is
			return err
		}
	}
	return drive.DeleteMany(ctx, d, []string{formerDir(store) + markMoving, formerDir(store) + markTaken})
}

// blobsOf returns the blobs of a former owner by the names that they had in meta/.
func (f Formers) blobsOf(store string) map[string]drive.Blob {
	blobs := map[string]drive.Blob{}
	for name, b := range f[store] {
		if name != markMoving && name != markTaken {
			blobs[Prefix+name] = b
		}
	}
	return blobs
}

// moveBlob renames a blob. It deletes the original only after it has read the same bytes from the copy, and overwrites
// nothing.
func moveBlob(ctx context.Context, d drive.Drive, b drive.Blob, to string) error {
	want, err := drive.DigestOf(ctx, d, b.Name)
	if errors.Is(err, fsapi.NotExist) { // its store still ran, and has just replaced it
		return nil
	}
	if err != nil {
		return err
	}
	for _, name := range []string{to, fmt.Sprintf("%s.%x", to, want[:8])} {
		switch err := drive.CopyVerified(ctx, d, b, want, d, name); {
		case err == nil:
			return drive.DeleteMany(ctx, d, []string{b.Name})
		case errors.Is(err, drive.ErrCopyDiffers): // this call wrote it, and it would hide the original
			return errors.Join(err, d.Delete(ctx, name))
		case !errors.Is(err, fsapi.Exist):
			return err
		}
	}
	return fsapi.Errorf(fsapi.Exist, "drive %s: cannot move %s, because %s has other content: move that away", d.Info().Name, b.Name, to)
}

// View returns d, which owner has claimed, with the blobs of store in meta/ and no others. It is only for reading.
func (f Formers) View(d drive.Drive, store, owner string) drive.Drive {
	if interrupted := f.moving(); interrupted != "" {
		owner = interrupted
	}
	if store == owner && f[store] == nil {
		return d
	}
	return &storeView{Drive: d, dir: formerDir(store), moved: f.blobsOf(store), ownsMeta: store == owner}
}

// storeView is the result of Formers.View.
type storeView struct {
	drive.Drive
	dir      string
	moved    map[string]drive.Blob
	ownsMeta bool // the real meta/ is this store's
}

func (v *storeView) realName(name string) string {
	rest, inMeta := strings.CutPrefix(name, Prefix)
	if _, moved := v.moved[name]; moved || inMeta && !v.ownsMeta {
		return v.dir + rest
	}
	return name
}

// ReadAt implements drive.Drive.
func (v *storeView) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	return v.Drive.ReadAt(ctx, v.realName(name), off, p)
}

// Stat implements drive.Drive.
func (v *storeView) Stat(ctx context.Context, name string) (drive.Blob, error) {
	b, err := v.Drive.Stat(ctx, v.realName(name))
	b.Name = name
	return b, err
}

// List implements drive.Drive. Only a prefix within meta/ is mapped.
func (v *storeView) List(ctx context.Context, prefix, after string, fn func(drive.Blob) error) error {
	if !strings.HasPrefix(prefix, Prefix) {
		return v.Drive.List(ctx, prefix, after, fn)
	}
	all := map[string]drive.Blob{}
	if v.ownsMeta {
		if err := v.Drive.List(ctx, prefix, after, func(b drive.Blob) error { all[b.Name] = b; return nil }); err != nil {
			return err
		}
	}
	maps.Copy(all, v.moved)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if !strings.HasPrefix(name, prefix) || name <= after {
			continue
		}
		b := all[name]
		b.Name = name
		if err := fn(b); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
	return nil
}
