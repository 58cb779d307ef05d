package recovery

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// spareDrive begins the names of the drives that a recovery adds.
const spareDrive = "recovered"

func spareDrivePath(at datadir.Layout, name string) string {
	return filepath.Join(filepath.Dir(at.MainDrive()), name)
}

// isSpare reports whether a path is that of a spare drive, or of a further group's part in one.
func isSpare(at datadir.Layout, path string) bool {
	return strings.HasPrefix(path, spareDrivePath(at, spareDrive)) || strings.HasPrefix(path, spareDrivePath(at.First(), spareDrive))
}

// makeWritable adds drives inside the data directory until each storage policy has one copy that can be
// written. It adds none for a policy whose copy in a bucket is writable: repair would fill the system disk with
// the bucket's contents.
func makeWritable(ctx context.Context, n *store.Store, notify func(string)) error {
	for _, v := range n.Volumes.All() {
		_, root, err := v.Local.EffectivePolicy(ctx, fsapi.RootIno)
		if err != nil {
			return err
		}
		below, err := n.Meta.CopyPolicies(ctx, v.ID)
		if err != nil {
			return err
		}
		wanted := [][]fsapi.CopySpec{root.Copies}
		for _, p := range below {
			wanted = append(wanted, p.Copies)
		}
		for _, copies := range wanted {
			tier, lacking := cheapestCopy(n.Drives, copies)
			for range lacking {
				if err := addSpare(ctx, n, tier, notify); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// cheapestCopy returns the tier of the copy that lacks the fewest drives to be written, and how many.
func cheapestCopy(t *drives.Table, copies []fsapi.CopySpec) (tier string, lacking int) {
	for i, c := range copies {
		need := c.WriteQuorum()
		for _, d := range t.List() {
			if d.Tier == c.Tier && d.Err == nil && t.Wanted(d.DriveRecord).Writable() {
				need--
			}
		}
		if i == 0 || need < lacking {
			tier, lacking = c.Tier, need
		}
	}
	return tier, max(lacking, 0)
}

func addSpare(ctx context.Context, n *store.Store, tier string, notify func(string)) error {
	name := spareDrive
	for i := 2; n.Drives.ByName(name) != 0; i++ {
		name = fmt.Sprintf("%s%d", spareDrive, i)
	}
	path, shared := spareDrivePath(n.Dir, name), spareDrivePath(n.Dir.First(), name)
	if _, err := dir.ReadIdentity(n.FS, shared); err == nil && n.Config.Group != 0 { // where the next recovery looks for it
		path = drives.GroupDir(shared, n.Config.Group)
		if err := osfs.MkdirSynced(n.FS, path, 0o700); err != nil {
			return fsapi.Wrap(fsapi.IO, err, "add a drive for new files")
		}
	}
	if _, err := n.DriveManager.Add(ctx, api.DriveAdd{Name: name, Path: path, Tier: tier}); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "add a drive for new files")
	}
	notify("too few drives are left for new files, so drive " + name + " was added at " + path)
	return nil
}
