package rest

import (
	"context"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// maxSelectionPaths bounds the paths that one request copies, moves or deletes.
const maxSelectionPaths = 1000

// selectionEndpoints returns the endpoints that act on several files, as a file manager does.
func (d *Door) selectionEndpoints() []Endpoint {
	return []Endpoint{
		JSON(apiv1.CopyFiles, RoleWrite, d.transferHandler(false)).VolumeScoped().AllowConfined(),
		JSON(apiv1.MoveFiles, RoleWrite, d.transferHandler(true)).VolumeScoped().AllowConfined(),
		JSON(apiv1.DeleteFiles, RoleWrite, d.deleteSelection).VolumeScoped().AllowConfined(),
		JSON(apiv1.StoreSelection, RoleRead, d.storeSelection).VolumeScoped().AllowConfined(),
	}
}

// decodePaths returns percent-encoded paths as bytes, without slashes at their ends.
func decodePaths(encoded ...string) ([]string, error) {
	if len(encoded) == 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "paths is empty: name at least one file")
	}
	paths := make([]string, len(encoded))
	for i, e := range encoded {
		p, err := url.PathUnescape(e)
		if err != nil {
			return nil, fsapi.Errorf(fsapi.Invalid, "path %.300q is not percent-encoded: write %%25 for %%", e)
		}
		if strings.Contains(p, "\x00") || strings.Contains("/"+p+"/", "/../") {
			return nil, fsapi.Errorf(fsapi.Invalid, "path %.300q contains .. or NUL: give the direct path", e)
		}
		paths[i] = strings.Trim(p, "/")
	}
	return paths, nil
}

// changeEach calls change for each percent-encoded path, and then syncs the directories that change has added to dirty (D2).
func changeEach(ctx context.Context, fs *access.View, encoded []string, dirty map[fsapi.Ino]bool,
	change func(path string, dir fsapi.Ino, name string) error,
) (apiv1.SelectionResult, error) {
	res := apiv1.SelectionResult{Failed: []apiv1.SelectionFailure{}}
	if len(encoded) > maxSelectionPaths {
		return res, fsapi.Errorf(fsapi.Invalid, "%d paths are too many: send at most %d in a request", len(encoded), maxSelectionPaths)
	}
	paths, err := decodePaths(encoded...)
	if err != nil {
		return res, err
	}
	audit.Note(ctx, func(e *audit.Event) { // the log bounds its length
		e.Resource = strings.TrimSpace(strings.Join(slices.Concat([]string{e.Resource}, paths), " /"))
	})
	for i, path := range paths {
		if err := vfs.Interrupted(ctx); err != nil {
			return res, err
		}
		dir, name, err := vfs.WalkParent(ctx, fs, cred, path)
		if err == nil {
			err = change(path, dir.Ino, name)
		}
		if err != nil {
			res.Failed = append(res.Failed, apiv1.SelectionFailure{
				Index: i, Kind: fsapi.KindOf(err).Error(), Message: withPaths(ctx, fs, err).Error(),
			})
		}
	}
	for dir := range dirty {
		err := fs.SyncDir(ctx, cred, dir)
		if fsapi.KindOf(err) == fsapi.Stale { // it has been removed; all directories share one log
			err = fs.SyncDir(ctx, cred, fsapi.RootIno)
		}
		if err != nil {
			return res, err
		}
	}
	return res, nil
}

func (d *Door) deleteSelection(ctx context.Context, req apiv1.DeleteReq) (apiv1.Deleted, error) {
	fs, err := d.openView(ctx, req.Volume)
	if err != nil {
		return apiv1.Deleted{}, err
	}
	c := *cred
	if req.Deletion == "" {
		c.Deletion = uint64(time.Now().UnixNano())
	} else if c.Deletion, err = strconv.ParseUint(req.Deletion, 10, 63); err != nil || c.Deletion == 0 {
		return apiv1.Deleted{}, fsapi.Errorf(fsapi.Invalid, "deletion %.100q is not from an earlier reply: leave it out to begin a new one", req.Deletion)
	}
	dirty := map[fsapi.Ino]bool{}
	res, err := changeEach(ctx, fs, req.Paths, dirty, func(path string, dir fsapi.Ino, name string) error {
		t := target{fs, fs.Volume(), path}
		if err := t.removeIf(ctx, &c, dir, name, &preconditions{}, true); err != nil {
			return err
		}
		dirty[dir] = true
		return nil
	})
	return apiv1.Deleted{Failed: res.Failed, Deletion: strconv.FormatUint(c.Deletion, 10)}, err
}
