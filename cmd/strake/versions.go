package main

import (
	"io"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/inert"
)

type versionsCmd struct {
	Path    string `arg:"" in:"volume" help:"The file."`
	Restore string `help:"Restore this version as a copy beside the file, with its date in the name." placeholder:"ID"`
	Volume  string `help:"Volume." short:"V"`
}

func (c *versionsCmd) Run(g *globals) error {
	if c.Restore != "" {
		return report(g, "POST", "/v1/versions/restore", api.FileVersionReq{Volume: c.Volume, Path: c.Path, ID: c.Restore}, func(w io.Writer, r api.FileVersionRestored) {
			inert.Fprintf(w, "restored as %s\n", r.Path)
		})
	}
	return report(g, "GET", "/v1/versions", api.PathReq{Volume: c.Volume, Path: c.Path}, func(w io.Writer, l api.FileVersions) {
		var t [][]any
		for _, v := range l.Versions {
			t = append(t, []any{when(v.Mtime), size(v.Size), v.ID})
		}
		rows(w, []any{"CHANGED", "SIZE", "ID"}, t)
	})
}
