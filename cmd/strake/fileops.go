package main

import (
	"context"
	"crypto/rand"
	"errors"
	"path"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// batch does operations in one transaction.
func (r remote) batch(ctx context.Context, ops ...api.BatchOp) error {
	return r.c.Batch(ctx, r.volume, ops...)
}

func rename(from, to string) api.BatchOp { return api.BatchOp{Op: "rename", Path: from, To: to} }

// sources holds the arguments of mv and cp: source paths, followed by a destination.
type sources struct {
	Paths  []string `arg:"" in:"volume" help:"Source files or directories in the volume, then the destination path or directory."`
	Volume string   `help:"Volume." short:"V"`
}

// each calls fn with every source and its destination path. It creates a missing destination directory.
func (s *sources) each(ctx context.Context, r remote, fn func(from, to string) error) error {
	if len(s.Paths) < 2 {
		return fsapi.Errorf(fsapi.Invalid, "give a source and a destination: FILE... PATH")
	}
	from, dest := s.Paths[:len(s.Paths)-1], s.Paths[len(s.Paths)-1]
	into, err := r.into(ctx, dest, len(from))
	if err != nil {
		return err
	}
	if _, err := r.meta(ctx, dest); into && errors.Is(err, fsapi.NotExist) {
		mkdir := api.BatchOp{Op: "mkdir", Path: strings.TrimRight(dest, "/"), Parents: true}
		if err := r.batch(ctx, mkdir); err != nil {
			return err
		}
	}
	sourceOf := map[string]string{}
	return eachArg(ctx, from, func(f string) error {
		to := dest
		if into {
			to = path.Join(dest, path.Base(path.Join("/", f)))
		}
		if first, ok := sourceOf[to]; ok && first != f {
			return fsapi.Errorf(fsapi.Exist, "%s would replace %s, which just came from %s: give it another destination", f, to, first)
		}
		if err := fn(f, to); err != nil {
			return err
		}
		sourceOf[to] = f
		return nil
	})
}

type mvCmd struct {
	sources
	Force bool `short:"f" help:"Ignored, for compatibility: an existing file is always replaced."`
}

func (c *mvCmd) Run(g *globals) error {
	r := g.remote(c.Volume)
	err := c.each(g.ctx, r, func(from, to string) error { return r.batch(g.ctx, rename(from, to)) })
	if err != nil {
		return err
	}
	return g.out.done(map[string]any{"moved": len(c.Paths) - 1}, "moved %s", strings.Join(c.Paths[:len(c.Paths)-1], ", "))
}

type cpCmd struct {
	sources
	Recursive bool `short:"r" help:"Ignored, for compatibility: directories are always copied recursively."`
	Archive   bool `short:"a" help:"Ignored, for compatibility: modes, owners and times are always preserved."`
	Force     bool `short:"f" help:"Ignored, for compatibility: an existing file is always replaced."`
}

func (c *cpCmd) Run(g *globals) error {
	r := g.remote(c.Volume)
	err := c.each(g.ctx, r, func(from, to string) error { return copyWithin(g.ctx, r, from, to) })
	if err != nil {
		return err
	}
	return g.out.done(map[string]any{"copied": len(c.Paths) - 1}, "copied %s", strings.Join(c.Paths[:len(c.Paths)-1], ", "))
}

// copyWithin clones a file or directory inside a volume. It replaces an existing file atomically, by cloning to a
// temporary name and renaming.
func copyWithin(ctx context.Context, r remote, from, to string) error {
	src, err := r.meta(ctx, from)
	if err != nil {
		return err
	}
	old, err := r.meta(ctx, to)
	switch {
	case errors.Is(err, fsapi.NotExist):
		return clone(ctx, r, from, to)
	case err != nil:
		return err
	case old.Ino == src.Ino:
		return fsapi.Errorf(fsapi.Invalid, "%s and %s are the same file", from, to)
	case old.Type == "directory" || src.Type == "directory":
		return fsapi.Errorf(fsapi.Exist, "%s already exists: remove it, or name another path", to)
	}
	tmp := path.Join(path.Dir(path.Join("/", to)), ".strake-copy-"+rand.Text())
	if err := clone(ctx, r, from, tmp); err != nil {
		return err
	}
	if err := r.batch(ctx, rename(tmp, to)); err != nil {
		return errors.Join(err, r.batch(context.WithoutCancel(ctx), api.BatchOp{Op: "remove", Path: tmp}))
	}
	return nil
}

func clone(ctx context.Context, r remote, from, to string) error {
	_, err := r.c.Clone(ctx, api.Clone{Volume: r.volume, From: from, To: to}, nil)
	if reason, ok := errors.AsType[client.CopyError](err); ok {
		return fsapi.Errorf(fsapi.Other, "copy %s: %s", from, reason.Reason)
	}
	return err
}

type mkdirCmd struct {
	Paths   []string `arg:"" in:"volume" help:"Directories to make."`
	Parents bool     `short:"p" help:"Create missing parents, and do not fail if the directory exists."`
	Mode    string   `short:"m" help:"Permissions, in octal (default: 777 less the server's users.umask)."`
	Volume  string   `help:"Volume." short:"V"`
}

func (c *mkdirCmd) Run(g *globals) error {
	var mode *uint32 // without one, the server applies its umask
	if c.Mode != "" {
		parsed, err := strconv.ParseUint(c.Mode, 8, 12)
		if err != nil {
			return fsapi.Errorf(fsapi.Invalid, "%q is not a mode: write one in octal, as in 750", c.Mode)
		}
		m := uint32(parsed)
		mode = &m
	}
	r := g.remote(c.Volume)
	err := eachArg(g.ctx, c.Paths, func(p string) error {
		err := r.batch(g.ctx, api.BatchOp{Op: "mkdir", Path: p, Mode: mode, Parents: c.Parents})
		if errors.Is(err, fsapi.NotExist) {
			return fsapi.Errorf(fsapi.NotExist, "%s does not exist: -p creates it too", path.Dir(path.Join("/", p)))
		}
		return err
	})
	if err != nil {
		return err
	}
	return g.out.done(map[string]any{"made": c.Paths}, "made %s", strings.Join(c.Paths, ", "))
}
