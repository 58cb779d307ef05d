package admin

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"math/bits"
	"path"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
)

const (
	// maxWalks limits concurrent usage scans. They alternate page by page, so that a huge tree does not block
	// others.
	maxWalks = 2
	// walkPage is how many entries or extents are read at a time.
	walkPage = 1024
	// maxSampled bounds the chunks that one count of savings remembers, to about 4 MiB.
	maxSampled = 1 << 17
)

// du sums the usage of a subtree, counting hard links once. For a member it includes only the directories that
// they may list, and omits the savings, which would reveal something about the content.
func (h *pathAdmin) du(ctx context.Context, req api.DuReq) (api.Du, error) {
	p, fs, err := h.findAsCaller(ctx, api.PathReq{Volume: req.Volume, Path: req.Path})
	if err != nil {
		return api.Du{}, err
	}
	var sample *chunkSample
	if req.Savings && !rest.IsNonAdminUser(ctx) && p.attr.Ino < fsapi.FirstVirtualIno {
		sample = &chunkSample{chunks: map[uint64]chunkUse{}}
	}
	d, linked := api.Du{Path: p.path}, map[fsapi.Ino]bool{}
	err = treeWalk{fs: fs, slots: h.walks, skipDenied: rest.IsNonAdminUser(ctx), visit: func(a *fsapi.Attr) error {
		if a.Type == fsapi.TypeDirectory {
			d.Dirs++
			return nil
		}
		if a.Nlink > 1 {
			if linked[a.Ino] {
				return nil
			}
			linked[a.Ino] = true
		}
		d.Files++
		d.Bytes += a.Used
		d.Apparent += a.Size
		if sample == nil || a.Type != fsapi.TypeRegular || a.Used == 0 {
			return nil
		}
		return sample.addFile(ctx, h.meta, p.v.ID, a.Ino)
	}}.run(ctx, p.attr)
	if sample != nil {
		d.Savings = sample.savings(d.Bytes)
	}
	return d, err
}

// findAsCaller is like find, but applies the caller's rights. It also returns the caller's view of the volume.
func (h *pathAdmin) findAsCaller(ctx context.Context, req api.PathReq) (resolvedPath, vfs.FS, error) {
	if !rest.IsNonAdminUser(ctx) {
		p, err := find(ctx, h.volumes, req)
		if err != nil {
			return p, nil, err
		}
		return p, p.v.Local, nil
	}
	v, view, err := h.ownVolume(ctx, req.Volume)
	if err != nil {
		return resolvedPath{}, nil, err
	}
	p := resolvedPath{v: v, name: v.Name(), path: path.Clean("/" + req.Path)}
	if p.attr, err = vfs.Walk(ctx, view, volumes.Admin, p.path, false); err == nil && p.attr.Type != fsapi.TypeDirectory {
		err = fsapi.Errorf(fsapi.NotDir, "%s is not a folder", p.path) // whether a file may be seen is decided by listing it
	}
	return p, view, err
}

// treeWalk visits an inode and everything below it, parents first. It skips what is removed meanwhile.
type treeWalk struct {
	fs         vfs.FS
	slots      chan struct{}           // one is held for each page; nil: no limit
	skipDenied bool                    // also skip the subdirectories that may not be listed
	visit      func(*fsapi.Attr) error // may use the volume
}

func isRemoved(err error) bool { return errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Stale) }

func (w treeWalk) run(ctx context.Context, top fsapi.Attr) error {
	if err := w.visit(&top); err != nil || top.Type != fsapi.TypeDirectory {
		return err
	}
	todo, err := w.readDir(ctx, top.Ino, nil)
	for err == nil && len(todo) > 0 {
		last := len(todo) - 1
		if todo, err = w.readDir(ctx, todo[last], todo[:last]); isRemoved(err) || w.skipDenied && errors.Is(err, fsapi.Access) {
			err = nil
		}
	}
	return err
}

// readDir visits the entries of a directory, and appends its subdirectories to dirs.
func (w treeWalk) readDir(ctx context.Context, ino fsapi.Ino, dirs []fsapi.Ino) ([]fsapi.Ino, error) {
	dh, err := w.fs.OpenDir(ctx, &fsapi.Cred{Door: volumes.Admin.Door, NoAtime: true}, ino)
	if err != nil {
		return dirs, err
	}
	defer dh.Close()
	for cookie := uint64(0); ; {
		page, err := w.readPage(ctx, dh, cookie)
		for i := range page {
			if cookie = page[i].Cookie; page[i].Type == fsapi.TypeDirectory {
				dirs = append(dirs, page[i].Attr.Ino)
			}
		}
		if err != nil || len(page) < walkPage {
			return dirs, err
		}
	}
}

// readPage visits and returns up to walkPage entries.
func (w treeWalk) readPage(ctx context.Context, dh vfs.Dir, cookie uint64) (page []fsapi.Dirent, err error) {
	if w.slots != nil {
		select {
		case w.slots <- struct{}{}:
			defer func() { <-w.slots }()
		case <-ctx.Done():
			return nil, vfs.Interrupted(ctx)
		}
	}
	err = dh.Read(ctx, cookie, true, func(e fsapi.Dirent) bool {
		if e.Name != "." && e.Name != ".." {
			page = append(page, e)
		}
		return len(page) < walkPage
	})
	for i := 0; i < len(page) && err == nil && ctx.Err() == nil; i++ {
		if err = w.visit(&page[i].Attr); isRemoved(err) {
			err = nil
		}
	}
	if err != nil {
		return nil, err
	}
	return page, vfs.Interrupted(ctx)
}

// chunkSample estimates the savings from deduplication and compression in bounded memory. It keeps only the
// chunks whose ID has at least level trailing zero bits, and raises level when it is full. IDs are hashes, so
// each kept chunk represents 2^level chunks.
type chunkSample struct {
	chunks      map[uint64]chunkUse
	level       int
	referenced  int64 // bytes of all extents that have a chunk
	inlineSaved int64 // by compression, in files that are stored in the metadata
}

// chunkUse holds a chunk's uncompressed size, its stored size, and an upper bound of the bytes that files refer
// to.
type chunkUse struct{ plain, stored, used uint32 }

func (c chunkUse) saved() int64 {
	return int64(c.used) * max(int64(c.plain)-int64(c.stored), 0) / int64(max(c.plain, 1))
}

func (s *chunkSample) addFile(ctx context.Context, m *meta.Store, vol fsapi.VolumeID, ino fsapi.Ino) error {
	for off := int64(0); ctx.Err() == nil; {
		var page []fsapi.Extent
		err := m.View(ctx, vol, func(tx *meta.Tx) (err error) {
			page, err = tx.Extents(ino, off, fsapi.MaxFileSize, walkPage)
			return err
		})
		for i := range page {
			s.add(&page[i])
			off = page[i].End()
		}
		if err != nil || len(page) < walkPage {
			return err
		}
	}
	return vfs.Interrupted(ctx)
}

func (s *chunkSample) add(e *fsapi.Extent) {
	if e.Kind == fsapi.ExtentInline {
		s.inlineSaved += chunkUse{e.ChunkLen, uint32(len(e.Inline)), uint32(e.Len)}.saved()
	}
	if e.Kind != fsapi.ExtentData {
		return
	}
	s.referenced += e.Len
	id := binary.LittleEndian.Uint64(e.Chunk[:])
	if bits.TrailingZeros64(id) < s.level {
		return
	}
	s.chunks[id] = chunkUse{e.ChunkLen, e.Loc.Length, min(s.chunks[id].used+uint32(e.Len), e.ChunkLen)}
	if len(s.chunks) > maxSampled {
		s.level++
		maps.DeleteFunc(s.chunks, func(id uint64, _ chunkUse) bool { return bits.TrailingZeros64(id) < s.level })
	}
}

// savings returns the estimate for files with a total usage of bytes. Data that is not stored yet counts in full.
func (s *chunkSample) savings(bytes int64) *api.Savings {
	out, distinct := &api.Savings{Compression: s.inlineSaved, Estimated: s.level > 0}, int64(0)
	for _, c := range s.chunks {
		distinct += int64(c.used) << s.level
		out.Compression += c.saved() << s.level
	}
	if saved := s.referenced - distinct; !out.Estimated || saved > s.referenced/100 { // below 1% is sampling error
		out.Deduplication = saved
	}
	out.Stored = max(bytes-out.Deduplication-out.Compression, 0)
	return out
}
