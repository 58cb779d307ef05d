package volumepath

import (
	"context"
	"path"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/namekey"
)

// Use is what a command does with a path.
type Use int

// The uses of a path.
const (
	Existing    Use = iota
	Deleted         // the file may be in the trash or a snapshot
	Destination     // the command may replace the file
)

// Respell returns the path of t with each name in the Unicode normal form that the volume has it in. A name that exists as it
// was typed stays, and so does one that the server cannot tell about. A Destination never becomes a file that it did not name.
func (r *Resolver) Respell(ctx context.Context, t Target, use Use) string {
	if len(namekey.Spellings(t.Path)) == 1 {
		return t.Path
	}
	if _, err := r.client().Meta(ctx, t.Volume, t.Path); !isHidden(err) {
		return t.Path
	}
	names := strings.Split(t.Path, "/")
	for i, name := range names {
		spellings := namekey.Spellings(name)
		if len(spellings) == 1 {
			continue
		}
		dir := Target{t.Volume, path.Join("/", path.Join(names[:i]...))}
		for _, spelling := range spellings {
			m, err := r.client().Meta(ctx, t.Volume, path.Join(dir.Path, spelling))
			if isHidden(err) && (use != Deleted || !r.hadName(ctx, dir, spelling)) {
				continue
			}
			replaces := use == Destination && i == len(names)-1 && m.Type != "directory"
			if !replaces && (err == nil || isHidden(err)) {
				names[i] = spelling
			}
			break
		}
	}
	return strings.Join(names, "/")
}

// InTrash reports whether the trash has a file of this bare name, or files from a directory of it, at the top of the volume or in
// the current directory of a mount.
func (r *Resolver) InTrash(ctx context.Context, name string) bool {
	dirs := []Target{{r.volume, "/"}}
	if cwd, ok := workingDir(); ok && len(r.mounts) > 0 {
		if here, err := r.locate(ctx, cwd); err == nil && here.Path != "" {
			dirs = append(dirs, here)
		}
	}
	for _, dir := range dirs {
		req := api.TrashList{Volume: dir.Volume, Path: path.Join(dir.Path, name), Trees: true, Limit: 1}
		if below, _ := client.Invoke(ctx, r.client(), apiv1.ListTrash, req); len(below.Entries) > 0 || r.wasDeleted(ctx, dir, name) {
			return true
		}
	}
	return false
}
