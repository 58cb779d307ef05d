package extract

import (
	"context"
	"path"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// describe reports each volume with its snapshots.
func (r *run) describe(ctx context.Context, volumes []*volume) {
	for _, v := range volumes {
		if c, err := v.contents(ctx); err != nil {
			r.problem(v.name, "", NoMetadata, err)
		} else {
			r.send(Event{Volume: v.name, Contents: c})
		}
	}
}

func (v *volume) contents(ctx context.Context) (*Contents, error) {
	snapshots, err := v.Meta.Snapshots(ctx, v.Volume)
	if err != nil {
		return nil, err
	}
	c := &Contents{Snapshots: []Snapshot{}}
	for _, s := range snapshots {
		if !s.Deleting {
			c.Snapshots = append(c.Snapshots, Snapshot{s.Name, s.Created})
		}
	}
	return c, v.Meta.View(ctx, v.Volume, func(tx *meta.Tx) error {
		u, err := tx.Usage(fsapi.RootIno)
		c.Inodes, c.Bytes = u.Inodes, u.Bytes
		return err
	})
}

// list reports each selected entry. It reads no content.
func (r *run) list(ctx context.Context, volumes []*volume) {
	for _, v := range volumes {
		w := walker{run: r, v: v, visit: func(e *entry) bool {
			r.listEntry(ctx, v, e)
			return true
		}}
		w.walk(ctx)
	}
}

func (r *run) listEntry(ctx context.Context, v *volume, e *entry) {
	name := path.Base(e.path)
	m := &api.Meta{
		Name: name, RawName: api.RawIfNotUTF8(name), Path: e.path, RawPath: api.RawIfNotUTF8(e.path), Ino: e.Serial(), Type: api.TypeName(e.Type),
		Mode: e.Mode, Uid: e.Uid, Gid: e.Gid, Nlink: e.Nlink, Size: e.Size, Used: e.Used, Rdev: e.Rdev,
		Atime: e.Atime, Mtime: e.Mtime, Ctime: e.Ctime, Btime: e.Btime,
	}
	if e.Type == fsapi.TypeSymlink {
		in, err := v.inode(ctx, e.Ino)
		if err != nil {
			r.problem(v.name, e.path, NoMetadata, err)
		}
		m.Target, m.RawTarget = in.target, api.RawIfNotUTF8(in.target)
	}
	if e.Type != fsapi.TypeDirectory {
		r.result.Files++
		r.result.Bytes += e.dataBytes()
	}
	r.send(Event{Volume: v.name, File: m})
}

// dataBytes is the size of an entry's content without holes.
func (e *entry) dataBytes() int64 {
	if e.Type != fsapi.TypeRegular {
		return 0
	}
	return min(e.Used, e.Size)
}
