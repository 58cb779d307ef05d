package docker

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
)

// catalog is the Docker volumes that a server has. Safe for concurrent use.
type catalog struct {
	c    *client.Client
	home string // Strake volume for those that ask for none; "" is the default one
	dir  string // directory of each Strake volume whose entries are Docker volumes
	// mounts is where the machine has those that it uses: two plugins on one differ in it.
	mounts string
}

// place is where the files of a Docker volume are.
type place struct {
	name    string
	volume  string // Strake volume
	path    string // directory in it, absolute and clean
	created time.Time
}

// entry is the path by which a Docker volume is found.
func (c *catalog) entry(name string) string { return path.Join(c.dir, name) }

// place reads an entry; ok is false for one that is no Docker volume.
func (c *catalog) place(volume string, m *api.Meta) (p place, ok bool) {
	p = place{name: m.Name, volume: volume, path: c.entry(m.Name), created: m.Btime}
	switch {
	case !named.MatchString(m.Name):
		return p, false
	case m.Type == "symlink":
		if p.path = m.Target; !path.IsAbs(m.Target) {
			p.path = path.Join(c.dir, m.Target)
		}
		return p, m.Target != ""
	}
	return p, m.Type == "directory"
}

// volumes are the names of the Strake volumes, that of the plugin first.
func (c *catalog) volumes(ctx context.Context) (names []string, err error) {
	list, err := client.Call[api.Volumes](ctx, c.c, http.MethodGet, "/v1/admin/volumes", nil)
	if err != nil {
		return nil, err
	}
	home, err := client.Call[api.Volume](ctx, c.c, http.MethodGet, "/v1/admin/volumes/show", api.Named{Name: c.home})
	if errors.Is(err, fsapi.NotExist) { // which must not pass for a Docker volume that is gone
		return nil, fsapi.Errorf(fsapi.Invalid, "the Strake volume %s, which --volume names, does not exist: create it with: %s", c.home, shell.Command("strake volume create %s", c.home))
	}
	if err != nil {
		return nil, err
	}
	names = []string{home.Name}
	for _, v := range list.Volumes {
		if !v.Deleting && v.Name != home.Name {
			names = append(names, v.Name)
		}
	}
	return names, nil
}

// all are the Docker volumes there are, by name.
func (c *catalog) all(ctx context.Context) (list []place, err error) {
	volumes, err := c.volumes(ctx)
	if err != nil {
		return nil, err
	}
	seen := map[string]bool{}
	for _, v := range volumes {
		for m, err := range c.c.List(ctx, v, c.dir) {
			if errors.Is(err, fsapi.NotExist) {
				break
			}
			if err != nil {
				return nil, err
			}
			if p, ok := c.place(v, m); ok && !seen[p.name] {
				seen[p.name] = true
				list = append(list, p)
			}
		}
	}
	slices.SortFunc(list, func(a, b place) int { return strings.Compare(a.name, b.name) })
	return list, nil
}

// find is a Docker volume: fsapi.NotExist.
func (c *catalog) find(ctx context.Context, name string) (place, error) {
	missing := fsapi.Errorf(fsapi.NotExist, "there is no volume %s", name)
	if !named.MatchString(name) {
		return place{}, missing
	}
	volumes, err := c.volumes(ctx)
	if err != nil {
		return place{}, err
	}
	for _, v := range volumes {
		m, err := c.c.Meta(ctx, v, c.entry(name))
		if errors.Is(err, fsapi.NotExist) {
			continue
		}
		if err != nil {
			return place{}, err
		}
		m.Name = name
		if p, ok := c.place(v, &m); ok {
			return p, nil
		}
	}
	return place{}, missing
}

// remove takes a path away, to the trash, with all that is in it, however long that takes.
func (c *catalog) remove(ctx context.Context, volume, p string) error {
	return c.c.Remove(context.WithoutCancel(ctx), volume, p, true)
}

// create makes a Docker volume. One that is there, where it is asked for, gets the policy,
// quota, owner and mode that are asked for: so two machines may ask for the same. Where
// anything fails, nothing new stays.
func (c *catalog) create(ctx context.Context, name string, w wish) (err error) {
	volume := cmp.Or(w.volume, c.home)
	old, err := c.find(ctx, name)
	if err == nil {
		if w.volume != "" && w.volume != old.volume || w.path != "" && w.path != old.path {
			return fsapi.Errorf(fsapi.Exist, "volume %s already exists, at %s of the Strake volume %s: choose another name", name, old.path, old.volume)
		}
		return c.apply(ctx, old.volume, old.path, w)
	}
	if !errors.Is(err, fsapi.NotExist) {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTime) // once begun, it is done whole or undone
	defer cancel()
	var undo []func() error
	defer func() {
		for _, f := range slices.Backward(undo) {
			if err != nil {
				err = errors.Join(err, f())
			}
		}
	}()
	_, err = client.Call[api.Volume](ctx, c.c, http.MethodGet, "/v1/admin/volumes/show", api.Named{Name: volume})
	if errors.Is(err, fsapi.NotExist) && w.volume != "" {
		if _, err = client.Call[api.Volume](ctx, c.c, http.MethodPost, "/v1/admin/volumes", api.VolumeCreate{Name: volume, Policy: w.policy}); err == nil {
			undo = append(undo, func() error {
				_, err := client.Call[api.Empty](ctx, c.c, http.MethodPost, "/v1/admin/volumes/delete", api.VolumeDelete{Name: volume, Confirm: volume})
				return err
			})
		}
	}
	if err != nil {
		return err
	}
	if w.path == "" {
		return c.createOwn(ctx, volume, name, w, &undo)
	}
	return c.createLinked(ctx, volume, name, w, &undo)
}

// createOwn makes a directory. Should this program end here, the volume lacks some of what was
// asked for: Docker, which got no answer, asks again for the same.
func (c *catalog) createOwn(ctx context.Context, volume, name string, w wish, undo *[]func() error) error {
	if err := c.mkdir(ctx, volume, c.dir); err != nil {
		return err
	}
	at := c.entry(name)
	err := c.c.Batch(ctx, volume, api.BatchOp{Op: "mkdir", Path: at})
	if errors.Is(err, fsapi.Exist) { // another machine was faster
		return c.apply(ctx, volume, at, w)
	}
	if err != nil {
		return err
	}
	*undo = append(*undo, func() error { return c.remove(ctx, volume, at) })
	return c.apply(ctx, volume, at, w)
}

// mkdir makes a directory, and those it is in, where they are missing.
func (c *catalog) mkdir(ctx context.Context, volume, dir string) error {
	err := c.c.Batch(ctx, volume, api.BatchOp{Op: "mkdir", Path: dir, Parents: true})
	if errors.Is(err, fsapi.Exist) {
		return nil
	}
	return err
}

// createLinked makes a symlink to a directory, which is made where it is missing.
func (c *catalog) createLinked(ctx context.Context, volume, name string, w wish, undo *[]func() error) error {
	if w.path == c.dir || strings.HasPrefix(w.path, strings.TrimSuffix(c.dir, "/")+"/") {
		return fsapi.Errorf(fsapi.Invalid, "option path=%s: the entries of %s are already volumes, under their own names", w.path, c.dir)
	}
	m, err := c.c.Meta(ctx, volume, w.path)
	switch {
	case errors.Is(err, fsapi.NotExist):
		if err := c.c.Batch(ctx, volume, api.BatchOp{Op: "mkdir", Path: w.path, Parents: true}); err != nil {
			return err
		}
		*undo = append(*undo, func() error { return c.remove(ctx, volume, w.path) })
	case err != nil:
		return err
	case m.Type != "directory":
		return fsapi.Errorf(fsapi.NotDir, "option path=%s: that is a %s, not a directory", w.path, m.Type)
	}
	if err := c.apply(ctx, volume, w.path, w); err != nil {
		return err
	}
	target, err := filepath.Rel(c.dir, w.path) // so that it also leads there in a mount
	if err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "option path")
	}
	if err := c.mkdir(ctx, volume, c.dir); err != nil {
		return err
	}
	return c.c.Batch(ctx, volume, api.BatchOp{Op: "symlink", Path: c.entry(name), Target: filepath.ToSlash(target)})
}

// apply gives a directory the policy, quota, owner and mode that are asked for.
func (c *catalog) apply(ctx context.Context, volume, dir string, w wish) error {
	if w.policy != "" {
		if err := c.c.SetPolicy(ctx, volume, dir, w.policy); err != nil {
			return fsapi.Errorf(fsapi.KindOf(err), "option policy: %w", err)
		}
	}
	if w.bytes != nil || w.inodes != nil {
		if err := c.limit(ctx, volume, dir, w); err != nil {
			return fsapi.Errorf(fsapi.KindOf(err), "option quota: %w", err)
		}
	}
	if w.uid == nil && w.gid == nil && w.mode == nil {
		return nil
	}
	return c.c.Batch(ctx, volume, api.BatchOp{Op: "setattr", Path: dir, Uid: w.uid, Gid: w.gid, Mode: w.mode})
}

// limit sets a quota. What is not asked for of it stays.
func (c *catalog) limit(ctx context.Context, volume, dir string, w wish) error {
	if dir == "/" {
		_, err := client.Call[api.Volume](ctx, c.c, http.MethodPost, "/v1/admin/volumes/set", api.VolumeSet{Name: volume, QuotaBytes: w.bytes, QuotaInodes: w.inodes})
		return err
	}
	q, err := c.c.Quota(ctx, volume, dir)
	if err != nil {
		return err
	}
	set := api.QuotaSet{Volume: volume, Path: dir, Bytes: q.Bytes, Inodes: q.Inodes}
	if w.bytes != nil {
		set.Bytes = *w.bytes
	}
	if w.inodes != nil {
		set.Inodes = *w.inodes
	}
	_, err = client.Call[api.Quota](ctx, c.c, http.MethodPost, "/v1/admin/quota", set)
	return err
}

// exported is the path by which the server exports a place. The names in the root of the default
// volume go before those of volumes.
func (c *catalog) exported(ctx context.Context, p place) (string, error) {
	main, err := client.Call[api.Volume](ctx, c.c, http.MethodGet, "/v1/admin/volumes/show", api.Named{})
	if err != nil || main.Name == p.volume {
		return p.path, err
	}
	return path.Join("/", p.volume, p.path), nil
}
