package transfer

import (
	"context"
	"errors"
	"io"
	"iter"
	"path"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Remote implements Tree for a directory of a volume, through the server's REST API.
type Remote struct {
	c            *client.Client
	volume       string
	root         string
	legacyServer atomic.Bool // its downloads lack api.MtimeHeader, and may mix versions of a file
}

var _ Tree = (*Remote)(nil)

// NewRemote returns the tree below root in a volume. An empty volume means the default one.
func NewRemote(c *client.Client, volume, root string) *Remote {
	return &Remote{c: c, volume: volume, root: path.Join("/", root)}
}

// String implements Tree.
func (r *Remote) String() string { return "strake:" + r.volume + r.root }

func (r *Remote) at(p string) string { return path.Join(r.root, p) }

// withPath adds the path to an error. It returns nil for nil.
func (r *Remote) withPath(p string, err error) error {
	return fsapi.Wrap(fsapi.KindOf(err), err, r.at(p))
}

func (r *Remote) meta(ctx context.Context, p string) (api.Meta, error) {
	m, err := r.c.Meta(ctx, r.volume, r.at(p))
	return m, r.withPath(p, err)
}

// ranges returns a page of the data ranges of a file, from an offset on.
func (r *Remote) ranges(ctx context.Context, p string, from int64) (api.Ranges, error) {
	page, err := client.InvokeAt(ctx, r.c, apiv1.FileRanges, r.at(p), apiv1.RangesQuery{Volume: r.volume, From: from})
	return page, r.withPath(p, err)
}

// send makes a request about the file p, and discards the response.
func send[Req, Resp any](ctx context.Context, r *Remote, route apiv1.HTTP[Req, Resp], p string, q Req, body io.Reader) error {
	resp, err := client.Send(ctx, r.c, route, r.at(p), q, nil, body)
	if err != nil {
		return r.withPath(p, err)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return errors.Join(err, resp.Body.Close())
}

// List implements Tree.
func (r *Remote) List(ctx context.Context, dir string) iter.Seq2[*Entry, error] {
	return func(yield func(*Entry, error) bool) {
		for after, last := "", ""; ; {
			page, err := r.c.ListPage(ctx, r.volume, r.at(dir), client.Page{After: after, Packed: true})
			var list []*Entry
			if err = r.withPath(dir, err); err == nil {
				list, err = r.entriesOf(dir, &page, last)
			}
			if err != nil {
				yield(nil, err)
				return
			}
			for _, e := range list {
				last = e.Path
				if !yield(e, nil) {
					return
				}
			}
			if after = page.Next; after == "" {
				return
			}
		}
	}
}

// entriesOf checks and sorts a page of a listing, whose paths must all follow last.
func (r *Remote) entriesOf(dir string, page *api.Listing, last string) ([]*Entry, error) {
	list := make([]*Entry, len(page.Entries))
	for i := range page.Entries {
		name := api.TextOrRaw(page.Entries[i].Name, page.Entries[i].RawName)
		list[i] = r.entryOf(join(dir, name), &page.Entries[i])
		if list[i].Path <= last {
			return nil, fsapi.Errorf(fsapi.Corrupt, "%s: the server lists %q out of order", r.at(dir), name)
		}
	}
	slices.SortFunc(list, func(a, b *Entry) int { return strings.Compare(a.Path, b.Path) })
	return list, nil
}

// Stat implements Tree.
func (r *Remote) Stat(ctx context.Context, p string) (*Entry, error) {
	m, err := r.meta(ctx, p)
	return r.entryOf(p, &m), err
}

// Resolved returns the tree that r's root leads to if that is a symlink, and else r.
func (r *Remote) Resolved(ctx context.Context) *Remote {
	const maxSymlinks = 40 // as Linux
	for range maxSymlinks {
		e, err := r.Stat(ctx, "")
		if err != nil || e.Type != fsapi.TypeSymlink { // the first use of the tree reports an error
			break
		}
		if !path.IsAbs(e.Target) {
			e.Target = path.Join(path.Dir(r.root), e.Target)
		}
		r = NewRemote(r.c, r.volume, e.Target)
	}
	return r
}

// Capabilities implements Tree.
func (r *Remote) Capabilities(ctx context.Context) Capabilities {
	me, err := client.Invoke(ctx, r.c, apiv1.Me, api.Empty{})
	can := posixCapabilities(err != nil || me.Admin || me.User == "", me.Gids)
	can.Transactions = true
	return can
}

// HasTrash implements Tree. The versions of a bucket count as a trash.
func (r *Remote) HasTrash(ctx context.Context, p string) bool {
	if e, err := r.Stat(ctx, p); err != nil || e.Type == fsapi.TypeSymlink { // the route would follow it
		p = path.Dir(p)
	}
	rights, err := client.InvokeAt(ctx, r.c, apiv1.FileRights, r.at(p), apiv1.VolumeQuery{Volume: r.volume})
	return err == nil && (rights.Keeps == "trash" || rights.Keeps == "versions")
}

// Ancestors implements Tree.
func (r *Remote) Ancestors(ctx context.Context) (list []Fingerprint, err error) {
	for at := r.root; ; at = path.Dir(at) {
		m, err := NewRemote(r.c, r.volume, at).meta(ctx, "")
		if err != nil {
			return nil, err
		}
		list = append(list, Fingerprint{m.Ino, m.Mtime.UnixNano(), m.Ctime.UnixNano()})
		if at == "/" {
			return list, nil
		}
	}
}

const snapshots = "/" + vfs.VirtualName + "/snapshots/"

func (r *Remote) entryOf(p string, m *api.Meta) *Entry {
	e := &Entry{
		Path: p, Type: api.TypeNamed(m.Type), Mode: m.Mode, Uid: m.Uid, Gid: m.Gid, Nlink: m.Nlink, Rdev: m.Rdev,
		Atime: m.Atime, Mtime: m.Mtime, Ctime: m.Ctime, Target: api.TextOrRaw(m.Target, m.RawTarget), ID: FileID{Ino: m.Ino},
	}
	if e.Type == fsapi.TypeRegular {
		e.Size = m.Size
	}
	if e.Nlink > 1 && strings.HasPrefix(r.at(p), snapshots) { // each snapshot numbers its inodes like the volume
		name, _, _ := strings.Cut(strings.TrimPrefix(r.at(p), snapshots), "/")
		e.ID.Dev = sumOf(name).path
	}
	for name, v := range m.Xattrs {
		if !isCopiedXattr(name) {
			continue
		}
		if e.Xattrs == nil {
			e.Xattrs = map[string][]byte{}
		}
		e.Xattrs[name] = v
	}
	return e
}
