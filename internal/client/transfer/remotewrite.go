package transfer

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"sync/atomic"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Apply stops adding changes to a batch at these limits, which are well below the server's.
const (
	maxSteps = 2048
	maxData  = 6 << 20 // bytes
)

// changePrefix is the first n steps of a change.
type changePrefix struct {
	*Change
	n int
}

// Apply implements Tree with as few transactions as possible. Each extended attribute needs a request of its
// own, so Apply alternates between a transaction and the attributes that are next in each change.
func (r *Remote) Apply(ctx context.Context, changes ...*Change) {
	for changes = slices.Clone(changes); ; {
		changes = slices.DeleteFunc(changes, func(c *Change) bool { return c.Err != nil || len(c.Steps) == 0 })
		if len(changes) == 0 {
			return
		}
		var parts []changePrefix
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
				parts = append(parts, changePrefix{c, n})
			}
		}
		r.applyBatch(ctx, parts...)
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

// applyBatch sends parts as one transaction. If the server rejects it, applyBatch bisects it to find the failing
// steps.
func (r *Remote) applyBatch(ctx context.Context, parts ...changePrefix) {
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
		r.applyBatch(ctx, parts[:len(parts)/2]...)
		r.applyBatch(ctx, parts[len(parts)/2:]...)
	default:
		r.applyBatch(ctx, changePrefix{first.Change, first.n / 2})
		if first.Err == nil {
			r.applyBatch(ctx, changePrefix{first.Change, first.n - first.n/2})
		}
	}
}

// commit sends a transaction. If a change of leader leaves the outcome unknown, it checks whether the steps were
// applied, and sends them again if not.
func (r *Remote) commit(ctx context.Context, ops []api.BatchOp, parts []changePrefix) error {
	return r.c.Repeat(ctx, func() error {
		err := r.c.Batch(ctx, r.volume, ops...)
		if errors.Is(err, client.ErrUnknownOutcome) && r.wasApplied(ctx, parts) {
			return nil
		}
		return err
	})
}

// wasApplied reports whether all names that the steps add exist, and all that they remove are gone. It returns
// false if they do neither: such steps only set attributes or replace files, and are safe to repeat.
func (r *Remote) wasApplied(ctx context.Context, parts []changePrefix) (applied bool) {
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
		applied = true
	}
	return applied
}

// op returns a batch operation on the path p.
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
	q := apiv1.XattrQuery{Volume: r.volume, Name: s.Name}
	if s.Op == OpSetXattr {
		err = r.c.Repeat(ctx, func() error { return send(ctx, r, apiv1.SetXattr, s.Path, q, bytes.NewReader(s.Data)) })
	} else if err = send(ctx, r, apiv1.RemoveXattr, s.Path, q, nil); errors.Is(err, fsapi.NoAttr) {
		return nil
	}
	return fsapi.Wrap(fsapi.KindOf(err), err, s.verb())
}

// maxPatch bounds the body of one request in bytes, and thus the data to send again after a lost connection.
const maxPatch = 256 << 20

// Write implements Tree.
func (r *Remote) Write(ctx context.Context, p string, from Reader, tick func(int64)) error {
	if err := applySteps(ctx, r, Step{Op: OpCreate, Path: p, Entry: &Entry{Type: fsapi.TypeRegular}}); err != nil {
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
		progress := &progressWriter{io.Discard, func(n int64) { sent.Add(n); tick(n) }}
		q := apiv1.PatchQuery{Volume: r.volume, Offset: &off, Sync: true}
		err = send(ctx, r, apiv1.PatchFile, p, q, io.TeeReader(&exactReader{s, n}, progress))
		if err != nil {
			tick(-sent.Load())
		}
		return err
	})
}

// Sync implements Tree. The server has made each change durable before acknowledging it.
func (r *Remote) Sync(context.Context) error { return nil }
