package docker

import (
	"cmp"
	"context"
	"errors"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
)

// catalog manages Docker volumes on the server. Each is an entry of dir in some Strake volume: either a
// directory, or a symlink to a directory elsewhere in that Strake volume. It is safe for concurrent use.
type catalog struct {
	c             *client.Client
	defaultVolume string // Options.Volume
	dir           string // directory of each Strake volume whose entries are Docker volumes
	// mounts is the plugin's mount directory on the host. It distinguishes two plugins on one machine.
	mounts string
}

// location says where the files of a Docker volume are on the server.
type location struct {
	name    string
	volume  string // Strake volume
	path    string // directory in it, absolute and clean
	created time.Time
}

// entry returns the path of the catalog entry for a Docker volume.
func (c *catalog) entry(name string) string { return path.Join(c.dir, name) }

// parseEntry returns the location that a catalog entry describes. ok is false if it is not a Docker volume.
func (c *catalog) parseEntry(volume string, m *api.Meta) (p location, ok bool) {
	p = location{name: m.Name, volume: volume, path: c.entry(m.Name), created: m.Btime}
	switch {
	case !validName.MatchString(m.Name):
		return p, false
	case m.Type == "symlink":
		if p.path = m.Target; !path.IsAbs(m.Target) {
			p.path = path.Join(c.dir, m.Target)
		}
		return p, m.Target != ""
	}
	return p, m.Type == "directory"
}

// volumes returns the names of the Strake volumes in search order, with the plugin's default volume first.
func (c *catalog) volumes(ctx context.Context) (names []string, err error) {
	list, err := client.Invoke(ctx, c.c, apiv1.ListVolumes, api.VolumesReq{})
	if err != nil {
		return nil, err
	}
	first, err := client.Invoke(ctx, c.c, apiv1.ShowVolume, api.Named{Name: c.defaultVolume})
	if errors.Is(err, fsapi.NotExist) { // change the kind, or callers would take the Docker volume for deleted
		return nil, fsapi.Errorf(fsapi.Invalid, "the Strake volume %s, which --volume names, does not exist: create it with: %s",
			c.defaultVolume, shell.Command("strake volume create %s", c.defaultVolume))
	}
	if err != nil {
		return nil, err
	}
	names = []string{first.Name}
	for _, v := range list.Volumes {
		if !v.Deleting && v.Name != first.Name {
			names = append(names, v.Name)
		}
	}
	return names, nil
}

// all returns all Docker volumes, sorted by name. Of two with the same name, the first in search order wins.
func (c *catalog) all(ctx context.Context) (list []location, err error) {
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
			if p, ok := c.parseEntry(v, m); ok && !seen[p.name] {
				seen[p.name] = true
				list = append(list, p)
			}
		}
	}
	slices.SortFunc(list, func(a, b location) int { return strings.Compare(a.name, b.name) })
	return list, nil
}

// find looks up a Docker volume. It returns fsapi.NotExist if there is none.
func (c *catalog) find(ctx context.Context, name string) (location, error) {
	missing := fsapi.Errorf(fsapi.NotExist, "there is no volume %s", name)
	if !validName.MatchString(name) {
		return location{}, missing
	}
	volumes, err := c.volumes(ctx)
	if err != nil {
		return location{}, err
	}
	for _, v := range volumes {
		m, err := c.c.Meta(ctx, v, c.entry(name))
		if errors.Is(err, fsapi.NotExist) {
			continue
		}
		if err != nil {
			return location{}, err
		}
		m.Name = name
		if p, ok := c.parseEntry(v, &m); ok {
			return p, nil
		}
	}
	return location{}, missing
}

// remove moves a tree to the trash. It ignores cancellation, so that a large tree is not left half removed.
func (c *catalog) remove(ctx context.Context, volume, p string) error {
	return c.c.Remove(context.WithoutCancel(ctx), volume, p, true)
}

// create creates a Docker volume, and on failure removes whatever it has created. If the volume already exists
// at a matching location, create only applies the options, so that several machines can create the same volume.
func (c *catalog) create(ctx context.Context, name string, w createOptions) (err error) {
	volume := cmp.Or(w.volume, c.defaultVolume)
	old, err := c.find(ctx, name)
	if err == nil {
		if w.volume != "" && w.volume != old.volume || w.path != "" && w.path != old.path {
			return fsapi.Errorf(fsapi.Exist, "volume %s already exists, at %s of the Strake volume %s: choose another name",
				name, old.path, old.volume)
		}
		return c.apply(ctx, old.volume, old.path, w)
	}
	if !errors.Is(err, fsapi.NotExist) {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout) // finish or roll back even if ctx is cancelled
	defer cancel()
	var undo []func() error
	defer func() {
		for _, f := range slices.Backward(undo) {
			if err != nil {
				err = errors.Join(err, f())
			}
		}
	}()
	_, err = client.Invoke(ctx, c.c, apiv1.ShowVolume, api.Named{Name: volume})
	if errors.Is(err, fsapi.NotExist) && w.volume != "" {
		if _, err = client.Invoke(ctx, c.c, apiv1.CreateVolume, api.VolumeCreate{Name: volume, Policy: w.policy}); err == nil {
			undo = append(undo, func() error {
				_, err := client.Invoke(ctx, c.c, apiv1.DeleteVolume, api.VolumeDelete{Name: volume, Confirm: volume})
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

// createOwn creates a volume that has its own directory in the catalog. After a crash the volume may lack some
// options, which Docker's retry then applies.
func (c *catalog) createOwn(ctx context.Context, volume, name string, w createOptions, undo *[]func() error) error {
	if err := c.mkdir(ctx, volume, c.dir); err != nil {
		return err
	}
	at := c.entry(name)
	err := c.c.Batch(ctx, volume, api.BatchOp{Op: "mkdir", Path: at})
	if errors.Is(err, fsapi.Exist) { // another machine was faster, and may already use the Strake volume
		*undo = nil
		return c.apply(ctx, volume, at, w)
	}
	if err != nil {
		return err
	}
	*undo = append(*undo, func() error { return c.remove(ctx, volume, at) })
	return c.apply(ctx, volume, at, w)
}

// mkdir creates a directory and its missing parents.
func (c *catalog) mkdir(ctx context.Context, volume, dir string) error {
	err := c.c.Batch(ctx, volume, api.BatchOp{Op: "mkdir", Path: dir, Parents: true})
	if errors.Is(err, fsapi.Exist) {
		return nil
	}
	return err
}

// createLinked creates a volume that is a symlink to w.path, and creates that directory if it is missing.
func (c *catalog) createLinked(ctx context.Context, volume, name string, w createOptions, undo *[]func() error) error {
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
	target, err := filepath.Rel(c.dir, w.path) // a relative target also resolves inside a mount
	if err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "option path")
	}
	if err := c.mkdir(ctx, volume, c.dir); err != nil {
		return err
	}
	err = c.c.Batch(ctx, volume, api.BatchOp{Op: "symlink", Path: c.entry(name), Target: filepath.ToSlash(target)})
	if errors.Is(err, fsapi.Exist) { // another machine was faster, and may already use what this call has created
		*undo = nil
		if winner, ferr := c.find(ctx, name); ferr == nil && winner.path == w.path {
			return nil
		}
	}
	return err
}

// apply sets the policy, quota, owner and mode of a directory, as far as w specifies them.
func (c *catalog) apply(ctx context.Context, volume, dir string, w createOptions) error {
	if w.policy != "" {
		if err := c.c.SetPolicy(ctx, volume, dir, w.policy); err != nil {
			return fsapi.Errorf(fsapi.KindOf(err), "option policy: %w", err)
		}
	}
	if w.bytes != nil || w.inodes != nil {
		if err := c.setQuota(ctx, volume, dir, w); err != nil {
			return fsapi.Errorf(fsapi.KindOf(err), "option quota: %w", err)
		}
	}
	if w.uid == nil && w.gid == nil && w.mode == nil {
		return nil
	}
	return c.c.Batch(ctx, volume, api.BatchOp{Op: "setattr", Path: dir, Uid: w.uid, Gid: w.gid, Mode: w.mode})
}

// setQuota sets the byte and inode limits that w specifies, and keeps any other.
func (c *catalog) setQuota(ctx context.Context, volume, dir string, w createOptions) error {
	if dir == "/" {
		_, err := client.Invoke(ctx, c.c, apiv1.SetVolume, api.VolumeSet{Name: volume, QuotaBytes: w.bytes, QuotaInodes: w.inodes})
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
	_, err = client.Invoke(ctx, c.c, apiv1.SetQuota, set)
	return err
}

// exportPath returns the NFS or 9P path of a location. The default Strake volume is exported as the root, where
// its entries take precedence, and other volumes appear under their names.
func (c *catalog) exportPath(ctx context.Context, p location) (string, error) {
	main, err := client.Invoke(ctx, c.c, apiv1.ShowVolume, api.Named{})
	if err != nil || main.Name == p.volume {
		return p.path, err
	}
	return path.Join("/", p.volume, p.path), nil
}
