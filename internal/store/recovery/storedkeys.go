package recovery

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
)

// bucketsLast orders the places of a rebuild, so that the disks can tell the keys of the buckets.
func bucketsLast(from []string) []string {
	dirs := slices.DeleteFunc(slices.Clone(from), drives.IsURL)
	return append(dirs, slices.DeleteFunc(slices.Clone(from), func(where string) bool { return !drives.IsURL(where) })...)
}

// findKeys takes the stored keys of buckets from the metadata on the drives that are open, unless keys
// were given. It changes nothing. Whatever keeps it from reading them, the restore meets and reports, too.
func (r *rebuild) findKeys(ctx context.Context) {
	if r.keys != nil {
		return
	}
	found := map[string]*api.BucketKeys{}
	r.keys = func(where string) *api.BucketKeys { return found[drives.BucketPlace(where)] }
	ring, err := r.keyringOnDrives(ctx)
	if err != nil {
		return
	}
	defer func() { _ = ring.Close() }() // it only wipes the keys
	recs, _ := recordsOn(ctx, r.drives, ring.StoreKey())
	for _, rec := range recs {
		if keys, _ := drives.OpenKeys(ring.StoreKey(), rec); keys != nil {
			found[drives.BucketPlace(rec.Where)] = keys
		}
	}
}

// keyringOnDrives opens the newest keyring of the open drives, without writing it anywhere.
func (r *rebuild) keyringOnDrives(ctx context.Context) (*keyring.Keyring, error) {
	copies, _ := checkpoint.Keyrings(ctx, r.drives) // one good copy will do
	newest := keyring.Newest(copies)
	if newest == nil {
		return nil, fsapi.Errorf(fsapi.NotExist, "no drive has a keyring")
	}
	keks, err := r.KEKs(func(w keyring.Wrapper) keyring.Wrapper { return w })
	if err != nil {
		return nil, err
	}
	return keyring.ParseWith(ctx, newest, keks...)
}

// recordsOn reads the records of all drives from copies of the metadata, and keeps nothing else in memory.
func recordsOn(ctx context.Context, from []drive.Drive, storeKey []byte) (recs []meta.DriveRecord, err error) {
	e, err := mem.Open(mem.Options{})
	if err != nil {
		return nil, err
	}
	defer func() { _ = e.Close() }() // it is only in memory
	replay := replayInto(ctx, e)
	_, err = checkpoint.Restore(ctx, from, storeKey, func(b kv.Batch) error {
		if b.Ops = slices.DeleteFunc(slices.Clone(b.Ops), func(op kv.Op) bool { return !meta.IsDriveKey(op.Key) }); len(b.Ops) == 0 {
			return nil
		}
		return replay(b)
	})
	if err != nil {
		return nil, err
	}
	err = e.View(ctx, func(r kv.Reader) (err error) {
		recs, err = meta.ReadDrives(r)
		return err
	})
	return recs, err
}

// keysRefused reports whether an error of the drive at where calls for other bucket keys.
func keysRefused(where string, err error) bool {
	return (strings.HasPrefix(where, "s3:") || strings.HasPrefix(where, "az:")) && (errors.Is(err, fsapi.Unauthorized) || errors.Is(err, fsapi.Access))
}
