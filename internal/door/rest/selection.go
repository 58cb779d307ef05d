package rest

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// maxSelectionPaths bounds the paths that one request copies, moves or deletes.
const maxSelectionPaths = 1000

// Selection names files and directories. The paths are percent-encoded as in a URL, so they need not be UTF-8.
type Selection struct {
	Volume string   `json:"volume,omitempty"`
	Paths  []string `json:"paths"`
}

// SelectionResult lists the paths of a request that failed. The changes to all others are durable.
type SelectionResult struct {
	Failed []SelectionFailure `json:"failed"`
}

// SelectionFailure is the error of one path.
type SelectionFailure struct {
	Index   int    `json:"index"` // in the request's paths, from 0
	Kind    string `json:"kind"`  // as in api.Error
	Message string `json:"message"`
}

// selectionEndpoints returns the endpoints that act on several files, as a file manager does.
func (d *Door) selectionEndpoints() []Endpoint {
	const each = " Paths are percent-encoded, and each succeeds or fails by itself."
	const conflict = " If a name is taken, conflict decides: fail (the default), keep_both, or replace, which merges directories."
	return []Endpoint{
		JSON("POST", "/v1/copy", RoleWrite, "Copy files and directories into a directory."+each+conflict, d.transferHandler(false)).VolumeScoped().AllowConfined(),
		JSON("POST", "/v1/move", RoleWrite, "Move files and directories into a directory."+each+conflict, d.transferHandler(true)).VolumeScoped().AllowConfined(),
		JSON("POST", "/v1/delete", RoleWrite, "Remove files, and directories with their content."+each, d.deleteSelection).VolumeScoped().AllowConfined(),
		JSON("POST", "/v1/selections", RoleRead, "Store percent-encoded paths for a GET /v1/archive that follows at once.", d.storeSelection).VolumeScoped().AllowConfined(),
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
func changeEach(ctx context.Context, fs *access.View, encoded []string, dirty map[fsapi.Ino]bool, change func(path string, dir fsapi.Ino, name string) error) (SelectionResult, error) {
	res := SelectionResult{Failed: []SelectionFailure{}}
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
			res.Failed = append(res.Failed, SelectionFailure{i, fsapi.KindOf(err).Error(), withPaths(ctx, fs, err).Error()})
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

func (d *Door) deleteSelection(ctx context.Context, req Selection) (SelectionResult, error) {
	fs, err := d.openView(ctx, req.Volume)
	if err != nil {
		return SelectionResult{}, err
	}
	dirty := map[fsapi.Ino]bool{}
	return changeEach(ctx, fs, req.Paths, dirty, func(path string, dir fsapi.Ino, name string) error {
		t := target{fs, fs.Volume(), path}
		if err := t.removeIf(ctx, dir, name, &preconditions{}, true); err != nil {
			return err
		}
		dirty[dir] = true
		return nil
	})
}
