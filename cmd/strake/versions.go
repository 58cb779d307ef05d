package main

import (
	"fmt"
	"io"
	"path"
	"slices"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

type versionsCmd struct {
	Path    string `arg:"" in:"volume,deleted" help:"The file or folder."`
	Restore string `help:"Restore this version as a copy beside the file, with its date in the name." placeholder:"ID"`
	InPlace bool   `help:"With --restore, for a folder: give it the files that it had then, and remove the others. A snapshot is taken first."`
	Volume  string `help:"Volume." short:"V"`
}

func (c *versionsCmd) Run(g *globals) error {
	req := api.FileVersionReq{Volume: c.Volume, Path: c.Path, ID: c.Restore}
	switch {
	case c.InPlace && c.Restore == "":
		return fsapi.Errorf(fsapi.Invalid, "--in-place goes with --restore ID")
	case c.InPlace:
		g.announce("restoring", c.Volume, c.Path)
		return followCopy(g, g.client().RestoreFolder, req, func(e *api.CopyEvent) string {
			return g.advice("strake versions %s --restore snapshot/%s --in-place --volume %s", path.Join("/", c.Path), e.UndoSnapshot, c.Volume)
		})
	case c.Restore != "":
		return report(g, apiv1.RestoreVersion, req, func(w io.Writer, r api.FileVersionRestored) {
			inert.Fprintf(w, "restored as %s\n", r.Path)
		})
	}
	return report(g, apiv1.ListVersions, api.PathReq{Volume: c.Volume, Path: c.Path}, func(w io.Writer, l api.FileVersions) {
		var t [][]any
		if len(l.Folder) > 0 {
			for _, v := range l.Folder {
				t = append(t, []any{when(v.Taken), v.ID})
			}
			rows(w, []any{"AS OF", "ID"}, t)
			fmt.Fprintln(w, "to restore the folder:", g.advice("strake versions %s --restore ID --in-place --volume %s", path.Join("/", c.Path), c.Volume))
			return
		}
		head := []any{"CHANGED", "SIZE", "ID"}
		if slices.ContainsFunc(l.Versions, func(v api.FileVersion) bool { return v.Path != "" }) {
			head = append(head, "WAS AT")
		}
		for _, v := range l.Versions {
			t = append(t, []any{when(v.Mtime), size(v.Size), v.ID, v.Path}[:len(head)])
		}
		rows(w, head, t)
	})
}
