// Package volumepath turns the paths that a person types into paths of a volume.
//
// It owns: the meaning of a path inside a mount, and finding the volume that a mount shows. It must not know any command.
package volumepath

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/core/shell"
)

// Resolver resolves the paths of one command. It is not safe for concurrent use.
type Resolver struct {
	client func() *client.Client
	volume string
	mounts []mountinfo.Mount
	warn   func(string)
	roots  map[string]Target // by mount point; zero: the server has no such directory
	hung   map[string]bool   // by mount point
}

// New returns a Resolver. volume is the volume that the command names, or "" if it names none. The Resolver calls
// server only for paths that involve one of mounts, and calls warn if a path may not mean what the user intended.
func New(server func() *client.Client, volume string, mounts []mountinfo.Mount, warn func(text string)) *Resolver {
	r := &Resolver{client: server, volume: volume, warn: warn, roots: map[string]Target{}, hung: map[string]bool{}}
	for _, m := range mounts {
		m.At = withoutFirmlink(m.At)
		r.mounts = append(r.mounts, m)
	}
	return r
}

// Target is a resolved path.
type Target struct {
	Volume string // as the command names it, unless the path leads into a mount of another volume
	Path   string // without . and ..; a bare name stays as it was typed
}

// IsRelative reports whether a path starts at the current directory when that is in a mount. Other paths without a slash
// in front are bare names, which start at the top of the volume.
func IsRelative(p string) bool {
	parts := strings.Split(p, "/")
	return !path.IsAbs(p) && (parts[0] == "." || slices.Contains(parts, ".."))
}

// Resolve translates a typed path, which need not exist, and keeps a trailing slash. It returns fsapi.Invalid if
// the path is ambiguous, leaves its mount, or leads to a different server or volume than the command names. If
// deleted is set, a bare name is also ambiguous if it was deleted from the current directory.
func (r *Resolver) Resolve(ctx context.Context, typed string, deleted bool) (t Target, err error) {
	t = Target{r.volume, clean(typed)}
	switch {
	case typed == "" || len(r.mounts) == 0: // as on Windows
	case path.IsAbs(typed):
		t, err = r.absolute(ctx, typed, t)
	case IsRelative(typed):
		t, err = r.relative(ctx, typed, t)
	default:
		err = r.checkBare(ctx, typed, deleted)
	}
	if err == nil && r.volume != "" && t.Volume != r.volume {
		err = fsapi.Errorf(fsapi.Invalid, "%s is in volume %s, but the command names volume %s: name %s instead, or %s",
			typed, t.Volume, r.volume, t.Volume, fromTop)
	}
	return t, err
}

// RefuseRelative rejects a relative path inside a mount. Commands that run without a server use it instead of
// Resolve, since they cannot identify the mounted volume.
func (r *Resolver) RefuseRelative(typed string) error {
	if cwd, _ := workingDir(); IsRelative(typed) && r.belowStrake(cwd) {
		return fsapi.Errorf(fsapi.Invalid, "this command cannot start %s at the current directory: %s", typed, fromTop)
	}
	return nil
}

// fromTop is the advice in this package's errors. It works in every case.
const fromTop = "give the path from the top of the volume, with / in front"

// clean resolves . and .. lexically, since the server does not accept them. The root is its own parent.
func clean(p string) string {
	parts := strings.Split(p, "/")
	if !slices.Contains(parts, ".") && !slices.Contains(parts, "..") {
		return p
	}
	return keepSlash(path.Join("/", p), p)
}

// keepSlash ends a clean path in a slash if the typed one demands a directory.
func keepSlash(p, typed string) string {
	if p != "/" && (strings.HasSuffix(typed, "/") || strings.HasSuffix(typed, "/.") || strings.HasSuffix(typed, "/..")) {
		return p + "/"
	}
	return p
}

// is reports whether two targets name the same file.
func (t Target) is(o Target) bool {
	return t.Volume == o.Volume && path.Join("/", t.Path) == path.Join("/", o.Path)
}

// String returns the absolute path for messages. It names the volume unless that is the default.
func (t Target) String() string {
	p := path.Join("/", t.Path)
	switch {
	case p == "/":
		return "/ (all of " + volumeName(t.Volume) + ")"
	case t.Volume != "":
		return p + " in volume " + t.Volume
	}
	return p
}

func volumeName(volume string) string {
	if volume == "" {
		return "the default volume"
	}
	return "volume " + volume
}

// exists reports whether the command's volume has a path.
func (r *Resolver) exists(ctx context.Context, p string) (bool, error) {
	_, err := r.client().Meta(ctx, r.volume, p)
	if isHidden(err) {
		return false, nil
	}
	return err == nil, err
}

// isHidden reports whether err means that the path does not exist or that the caller may not see it.
func isHidden(err error) bool {
	return errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotDir) || errors.Is(err, fsapi.Access)
}

// absolute resolves an absolute path. literal is the same path taken from the root of the volume, and is the
// result unless the path leads into a mount.
func (r *Resolver) absolute(ctx context.Context, typed string, literal Target) (Target, error) {
	if !slices.ContainsFunc(r.mounts, mayShowVolume) {
		return literal, nil
	}
	local, t, err := r.follow(ctx, "/", typed)
	m := r.mountOf(local)
	if m.At == "/" || err == nil && (t.Path == "" || t.is(literal)) || errors.Is(err, errHung) && !m.Strake() {
		return literal, nil
	}
	// With a mount at /data, the volume's own /data must stay within reach.
	if shadowed, failed := r.exists(ctx, m.At); shadowed || failed != nil {
		if shadowed && err == nil {
			r.warn(fmt.Sprintf("%s starts at the top of the volume, which also has a directory %s; the file in the mount is %s", typed, m.At, t))
		}
		return literal, failed
	}
	if err != nil || strings.HasPrefix(literal.Path+"/", m.At+"/") {
		return t, err
	}
	both, err := r.exists(ctx, literal.Path) // a symlink has led into the mount
	if both {
		err = fsapi.Errorf(fsapi.Invalid, "%s is ambiguous: the volume has this path, and on this machine it leads to %s. "+
			"Give either one by its path in the mount at %s", typed, t, m.At)
	}
	return t, err
}

// relative resolves a path from the current directory. Outside a mount it returns literal.
func (r *Resolver) relative(ctx context.Context, typed string, literal Target) (Target, error) {
	stale := fsapi.Errorf(fsapi.Invalid, "cannot find %s, as the current directory was removed, moved or unmounted: "+
		"enter it again with cd, or %s", typed, fromTop)
	cwd, ok := workingDir()
	if !ok {
		return Target{}, stale
	}
	if here, err := r.locate(ctx, cwd); err != nil || here.Path == "" && !r.belowStrake(cwd) {
		return literal, err
	}
	// The kernel keeps the old name of a directory that another client has renamed.
	if current, err := probe(ctx, r, cwd, isWorkingDir); !current {
		return Target{}, cmp.Or(err, stale)
	}
	local, t, err := r.follow(ctx, cwd, typed)
	if err == nil && t.Path == "" {
		err = fsapi.Errorf(fsapi.Invalid, "%s leads out of the mount, to %s: %s", typed, local, fromTop)
	}
	return t, err
}

// checkBare rejects a bare name, which starts at the root of the volume, if the user may have meant a file in the
// current directory of a mount.
func (r *Resolver) checkBare(ctx context.Context, typed string, deleted bool) error {
	cwd, _ := workingDir()
	here, err := r.locate(ctx, cwd)
	foreign := errors.Is(err, errForeign)
	if !foreign && (here.Path == "" || here.is(Target{r.volume, "/"}) || r.volume != "" && here.Volume != r.volume) {
		return err
	}
	name, top := path.Clean(typed), shell.Quote("/"+typed)
	both, failed := probe(ctx, r, path.Join(cwd, name), existsLocally)
	if !both && failed == nil && path.Dir(name) != "." { // judge a new name, such as a destination, by its parent
		if both, failed = probe(ctx, r, path.Join(cwd, path.Dir(name)), existsLocally); both {
			var atTop bool
			atTop, failed = r.exists(ctx, name)
			both = !atTop
		}
	}
	switch {
	case failed != nil:
		return failed
	case both && foreign:
		return fmt.Errorf("%s is ambiguous: %w, as in %s", typed, err, top)
	case both || deleted && !foreign && r.hadName(ctx, here, name):
		return fsapi.Errorf(fsapi.Invalid, "%s is ambiguous: write %s for %s, or %s to start at the top of %s",
			typed, shell.Quote("./"+typed), Target{here.Volume, path.Join(here.Path, name)}, top, volumeName(r.volume))
	case !foreign:
		r.warn(fmt.Sprintf("%s means %s, from the top of %s; %s would start at the current directory", typed, top, volumeName(r.volume), shell.Quote("./"+typed)))
	}
	return nil
}

// wasDeleted reports whether name in dir appears among the newest trash entries that the caller can see.
func (r *Resolver) wasDeleted(ctx context.Context, dir Target, name string) bool {
	p := path.Join(dir.Path, name)
	trash, _ := client.Invoke(ctx, r.client(), apiv1.ListTrash, api.TrashList{Volume: dir.Volume, Path: dir.Path, Trees: true, Limit: 1000})
	return slices.ContainsFunc(trash.Entries, func(e api.TrashEntry) bool { return strings.HasPrefix(p+"/", path.Join("/", e.Path)+"/") })
}

// hadName reports whether name in dir appears among the newest trash entries or in a snapshot that the caller can
// see.
func (r *Resolver) hadName(ctx context.Context, dir Target, name string) bool {
	if r.wasDeleted(ctx, dir, name) {
		return true
	}
	p := path.Join(dir.Path, name)
	old, _ := client.Invoke(ctx, r.client(), apiv1.ListVersions, api.PathReq{Volume: dir.Volume, Path: p})
	if len(old.Versions)+len(old.Folder) > 0 {
		return true
	}
	// A deleted directory has no versions.
	all, _ := client.Invoke(ctx, r.client(), apiv1.ListSnapshots, api.VolumeReq{Volume: dir.Volume})
	return slices.ContainsFunc(all.Snapshots, func(s api.Snapshot) bool {
		_, err := r.client().Stat(ctx, dir.Volume, path.Join("/.strake/snapshots", s.Name, p))
		return err == nil
	})
}

// maxSymlinks is as many as Linux follows in one path.
const maxSymlinks = 40

// follow resolves a path from dir as the kernel does, and lexically where it does not exist. It returns the local
// path that it reached, and the result of locate. Inside a volume it does not follow a final symlink, so that
// commands can remove the link itself.
func (r *Resolver) follow(ctx context.Context, dir, typed string) (local string, t Target, err error) {
	local = dir
	for rest, links := strings.Split(typed, "/"), 0; len(rest) > 0; {
		local, rest = path.Join(local, rest[0]), rest[1:]
		link, err := probe(ctx, r, local, func(p string) string { to, _ := os.Readlink(p); return to })
		if err != nil {
			return local, t, err
		} else if link == "" {
			continue
		}
		if len(rest) == 0 {
			if t, err := r.locate(ctx, local); err != nil || t.Path != "" {
				return local, t, err
			}
		}
		if links++; links > maxSymlinks {
			return local, t, nil
		}
		if local, rest = path.Dir(local), append(strings.Split(link, "/"), rest...); path.IsAbs(link) {
			local = "/"
		}
	}
	if t, err = r.locate(ctx, local); t.Path != "" {
		t.Path = keepSlash(t.Path, typed)
	}
	return local, t, err
}
