//go:build linux

package model

import "github.com/strakefs/strake/internal/core/api"

// restoreFolder restores the directory s.path from the snapshot s.name by the route of members, through each node in turn.
// It is for stories in which the directory has only regular files with one name.
func restoreFolder(w *world, s step) error {
	old, ok := w.snapshots[s.name]
	if !ok {
		return errSkip
	}
	for _, p := range w.under(s.path) {
		delete(w.files, p)
	}
	old = old.clone()
	for _, p := range old.under(s.path) {
		w.files[p] = old.files[p]
	}
	clear(w.trash)
	for range w.nodes {
		if err := post(w.nextNode(), "/v1/versions/restore-folder", api.FileVersionReq{Volume: w.volumeName, Path: s.path, ID: snapshotVersion + s.name}); err != nil {
			return err
		}
	}
	return readAll(w, step{door: s.via})
}
