package transfer

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/url"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A request to /v1/batch takes no further change beyond these bounds, which are well below the server's.
const (
	maxSteps = 2048
	maxData  = 6 << 20 // bytes
)

// prefix is the first n steps of a change.
type prefix struct {
	*Change
	n int
}

// Apply implements Tree, in as few transactions as will do. Extended attributes take a request each.
func (r *Remote) Apply(ctx context.Context, changes ...*Change) {
	for changes = slices.Clone(changes); ; {
		changes = slices.DeleteFunc(changes, func(c *Change) bool { return c.Err != nil || len(c.Steps) == 0 })
		if len(changes) == 0 {
			return
		}
		var parts []prefix
		steps, data := 0, 0
		for _, c := range changes {
			if steps >= maxSteps || data >= maxData {
				break
			}
			n := 0
			for ; n < min(len(c.Steps), maxSteps) && !c.Steps[n].isXattr(); n++ {
				steps, data = steps+1, data+len(c.Steps[n].Data)
			}
			if n > 0 {
				parts = append(parts, prefix{c, n})
			}
		}
		r.together(ctx, parts...)
		for _, c := range changes {
			for c.Err == nil && len(c.Steps) > 0 && c.Steps[0].isXattr() {
				if c.Err = r.xattr(ctx, &c.Steps[0]); c.Err == nil {
					c.Steps = c.Steps[1:]
				}
			}
		}
	}
}

func (s *Step) isXattr() bool { return s.Op == OpSetXattr || s.Op == OpRemoveXattr }

// together sends one transaction. One that is refused is halved, to find the steps that fail.
func (r *Remote) together(ctx context.Context, parts ...prefix) {
	if len(parts) == 0 {
		return
	}
	var ops []api.BatchOp
	for _, p := range parts {
		ops = r.appendOps(ops, p.Steps[:p.n])
	}
	switch err, first := r.commit(ctx, ops, parts), parts[0]; {
	case err == nil:
		for _, p := range parts {
			p.Steps = p.Steps[p.n:]
		}
	case ctx.Err() != nil, errors.Is(err, client.ErrNoServer), errors.Is(err, client.ErrUnknownOutcome), len(parts) == 1 && first.n == 1:
		for _, p := range parts {
			p.Err = fsapi.Wrap(fsapi.KindOf(err), err, p.Steps[0].verb())
		}
	case len(parts) > 1:
		r.together(ctx, parts[:len(parts)/2]...)
		r.together(ctx, parts[len(parts)/2:]...)
	default:
		r.together(ctx, prefix{first.Change, first.n / 2})
		if first.Err == nil {
			r.together(ctx, prefix{first.Change, first.n - first.n/2})
		}
	}
}

// commit sends the transaction of some steps. If a change of the leader leaves its outcome unknown, it looks
// whether the steps were taken, and sends it again if not.
func (r *Remote) commit(ctx context.Context, ops []api.BatchOp, parts []prefix) error {
	return r.c.Repeat(ctx, func() error {
		err := r.c.Batch(ctx, r.volume, ops...)
		if errors.Is(err, client.ErrUnknownOutcome) && r.taken(ctx, parts) {
			return nil
		}
		return err
	})
}

// taken reports whether all names that some steps add are there, and all that they remove are gone. It is false for
// steps that do neither: those only set attributes or replace files, and leave the same result a second time.
func (r *Remote) taken(ctx context.Context, parts []prefix) (taken bool) {
	before, after := map[string]bool{}, map[string]bool{} // whether a path exists
	note := func(p string, was, is bool) {
		if _, ok := before[p]; !ok {
			before[p] = was
		}
		after[p] = is
	}
	for _, p := range parts {
		for _, s := range p.Steps[:p.n] {
			note(s.Path, s.Op != OpCreate, s.Op != OpRemove && s.Op != OpRename)
			if s.Op == OpLink || s.Op == OpRename {
				note(s.Name, s.Op == OpRename, true) // a rename may replace a file
			}
		}
	}
	for p, is := range after {
		if is == before[p] {
			continue
		}
		_, err := r.Stat(ctx, p)
		if is && err != nil || !is && !absent(err) {
			return false
		}
		taken = true
	}
	return taken
}

// op is a batch's operation on a path.
func (r *Remote) op(kind, p string) api.BatchOp { return api.BatchOp{Op: kind, Path: r.at(p)} }

var opNames = map[Op]string{OpRemove: "remove", OpLink: "link", OpRename: "rename"}

// appendOps translates the steps of one change. Attributes that follow each other share an operation.
func (r *Remote) appendOps(ops []api.BatchOp, steps []Step) []api.BatchOp {
	for i := range steps {
		s := &steps[i]
		switch s.Op {
		case OpCreate:
			ops = append(ops, r.createOp(s))
			continue
		case OpRemove, OpLink, OpRename:
			b := r.op(opNames[s.Op], s.Path)
			if s.Op != OpRemove {
				b.To = r.at(s.Name)
			}
			ops = append(ops, b)
			continue
		}
		if i == 0 || ops[len(ops)-1].Op != "setattr" || steps[i-1].Path != s.Path {
			ops = append(ops, r.op("setattr", s.Path))
		}
		switch b, e := &ops[len(ops)-1], s.Entry; s.Op {
		case OpChown:
			b.Uid, b.Gid = &e.Uid, &e.Gid
		case OpChgrp:
			b.Gid = &e.Gid
		case OpChmod:
			b.Mode = &e.Mode
		case OpTimes:
			b.SetTimes(e.Atime, e.Mtime)
		}
	}
	return ops
}

func (r *Remote) createOp(s *Step) api.BatchOp {
	b := r.op("mknod", s.Path)
	b.Mode = new(uint32(0o600))
	switch e := s.Entry; e.Type {
	case fsapi.TypeDirectory:
		b.Op, *b.Mode = "mkdir", 0o700
	case fsapi.TypeRegular:
		b.Op, b.Data = "put", s.Data
	case fsapi.TypeSymlink:
		b.Op, b.Mode, b.Target = "symlink", nil, e.Target
	default:
		b.Type, b.Rdev = api.TypeName(e.Type), e.Rdev
	}
	return b
}

func (r *Remote) xattr(ctx context.Context, s *Step) (err error) {
	q := url.Values{"name": {s.Name}}
	if s.Op == OpSetXattr {
		err = r.c.Repeat(ctx, func() error { return r.send(ctx, "PUT", "/v1/xattr", s.Path, q, bytes.NewReader(s.Data)) })
	} else if err = r.send(ctx, "DELETE", "/v1/xattr", s.Path, q, nil); errors.Is(err, fsapi.NoAttr) {
		return nil
	}
	return fsapi.Wrap(fsapi.KindOf(err), err, s.verb())
}

// maxPatch bounds the body of one request, so that a lost connection does not
// cost a whole large file's worth of waiting, in bytes.
const maxPatch = 256 << 20

// Write implements Tree.
func (r *Remote) Write(ctx context.Context, p string, from Reader, tick func(int64)) error {
	if err := do(ctx, r, Step{Op: OpCreate, Path: p, Entry: &Entry{Type: fsapi.TypeRegular}}); err != nil {
		return err
	}
	size, end := from.Size(), int64(0)
	err := from.Ranges(ctx, func(off, n int64) error {
		for end = off + n; off < end; off += maxPatch {
			if err := r.patch(ctx, p, from, off, min(end-off, maxPatch), tick); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil || end == size {
		return err
	}
	hole := r.op("setattr", p)
	hole.Size = &size
	return r.commit(ctx, []api.BatchOp{hole}, nil)
}

// patch writes a part of a file durably. One sync at the end would not do: a server that has restarted
// between two requests has lost the earlier parts, and does not know it.
func (r *Remote) patch(ctx context.Context, p string, from Reader, off, n int64, tick func(int64)) error {
	return r.c.Repeat(ctx, func() error {
		s, err := from.Section(ctx, off, n)
		if err != nil {
			return err
		}
		defer s.Close()
		var sent atomic.Int64 // by the transport's goroutine
		q := url.Values{"offset": {strconv.FormatInt(off, 10)}, "sync": {"true"}}
		err = r.send(ctx, "PATCH", "/v1/files", p, q, io.TeeReader(&exactReader{s, n}, &ticking{io.Discard, func(n int64) { sent.Add(n); tick(n) }}))
		if err != nil {
			tick(-sent.Load())
		}
		return err
	})
}

// Sync implements Tree: every answer of the server was durable.
func (r *Remote) Sync(context.Context) error { return nil }
