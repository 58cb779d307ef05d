package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

// remote is a client bound to one volume, for the file commands.
type remote struct {
	c      *client.Client
	volume string
}

func (g *globals) remote(volume string) remote { return remote{g.client(), volume} }

func (r remote) meta(ctx context.Context, path string) (api.Meta, error) {
	return r.c.Meta(ctx, r.volume, path)
}

// nameOf returns the exact bytes of an entry's name, which need not be UTF-8.
func nameOf(m api.Meta) string { return api.TextOrRaw(m.Name, m.RawName) }

// targetOf returns the exact bytes of a symlink's target.
func targetOf(m api.Meta) string { return api.TextOrRaw(m.Target, m.RawTarget) }

// list calls fn for every entry of a directory, in order of name.
func (r remote) list(ctx context.Context, dir string, fn func(api.Meta) error) error {
	for m, err := range r.c.List(ctx, r.volume, dir) {
		if err == nil {
			err = fn(*m)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

type lsCmd struct {
	Paths  []string `arg:"" optional:"" in:"volume" help:"Directories or files (default: the root)."`
	Long   bool     `short:"l" help:"Show attributes."`
	Human  bool     `name:"human-readable" help:"With -l: sizes as 1.5G instead of bytes; also -lh."`
	All    bool     `short:"a" help:"Ignored, for compatibility: names that begin with a dot are always shown."`
	Volume string   `help:"Volume." short:"V"`
}

func (c *lsCmd) Run(g *globals) error {
	r := g.remote(c.Volume)
	if len(c.Paths) == 0 {
		c.Paths = []string{"/"}
	}
	gap := ""
	return eachArg(g.ctx, c.Paths, func(p string) error {
		m, err := r.meta(g.ctx, p)
		if err != nil {
			return err
		}
		defer func() { gap = "\n" }()
		if m.Type != "directory" {
			return c.show(g, m)
		}
		if len(c.Paths) > 1 && !g.JSON {
			fmt.Fprintf(g.out.w, "%s%s:\n", gap, g.out.name(p))
		}
		return r.list(g.ctx, p, func(m api.Meta) error { return c.show(g, m) })
	})
}

func (c *lsCmd) show(g *globals, m api.Meta) error {
	name := g.out.name(nameOf(m))
	if g.JSON {
		return json.NewEncoder(g.out.w).Encode(m)
	}
	if !c.Long {
		if _, ok := g.out.w.(terminal); !ok { // scripts expect unescaped names, as from ls(1)
			name = nameOf(m)
		}
		_, err := fmt.Fprintln(g.out.w, name)
		return err
	}
	if target := targetOf(m); target != "" {
		name += " -> " + g.out.name(target)
	}
	bytes := strconv.FormatInt(m.Size, 10)
	if c.Human {
		bytes = size(m.Size)
	}
	_, err := fmt.Fprintf(g.out.w, "%s %3d %5d %5d %12s %s %s\n", modeString(m), m.Nlink, m.Uid, m.Gid, bytes, m.Mtime.Local().Format("2006-01-02 15:04"), name)
	return err
}

// modeString formats a file's type and mode as ls -l does.
func modeString(m api.Meta) string {
	kinds := map[string]byte{"file": '-', "directory": 'd', "symlink": 'l', "chardev": 'c', "blockdev": 'b', "fifo": 'p', "socket": 's'}
	s := []byte{kinds[m.Type]}
	for i, ch := range "rwxrwxrwx" {
		if m.Mode&(1<<(8-i)) != 0 {
			s = append(s, byte(ch))
		} else {
			s = append(s, '-')
		}
	}
	special := func(bit uint32, at int, on, off byte) {
		if m.Mode&bit == 0 {
			return
		}
		if s[at] == 'x' {
			s[at] = on
		} else {
			s[at] = off
		}
	}
	special(fsapi.ModeSetuid, 3, 's', 'S')
	special(fsapi.ModeSetgid, 6, 's', 'S')
	special(fsapi.ModeSticky, 9, 't', 'T')
	return string(s)
}

type catCmd struct {
	Paths  []string `arg:"" in:"volume" help:"Files, printed one after the other."`
	Volume string   `help:"Volume." short:"V"`
}

func (c *catCmd) Run(g *globals) error {
	return printFiles(g, g.remote(c.Volume), c.Paths)
}

type rmCmd struct {
	Paths     []string `arg:"" in:"volume" help:"What to remove."`
	Recursive bool     `short:"r" help:"Remove directories and their contents."`
	Force     bool     `short:"f" help:"Do not fail if a path does not exist."`
	Volume    string   `help:"Volume." short:"V"`
}

func (c *rmCmd) Run(g *globals) error {
	r, removed := g.remote(c.Volume), []string{}
	err := eachArg(g.ctx, c.Paths, func(p string) error {
		if !path.IsAbs(p) || c.Volume != "" { // else the result has the full path
			g.announce("removing", c.Volume, p)
		}
		switch err := r.c.Remove(g.ctx, r.volume, p, c.Recursive); {
		case err == nil:
			removed = append(removed, p)
		case path.Join("/", p) == "/":
			return fsapi.Errorf(fsapi.Invalid, "the root of a volume cannot be removed: name the entries in it (strake ls / lists them)")
		case errors.Is(err, fsapi.NotEmpty) && c.Recursive:
			return fsapi.Errorf(fsapi.NotEmpty, "%s is still not empty: delete the old versions of its objects through S3, or, "+
				"if a program writes there, stop it and try again", p)
		case errors.Is(err, fsapi.NotEmpty):
			return fsapi.Errorf(fsapi.NotEmpty, "%s is a directory that is not empty: -r removes it with its contents", p)
		case !c.Force || !errors.Is(err, fsapi.NotExist):
			return err
		}
		return nil
	})
	if err != nil {
		return err
	}
	if len(removed) == 0 {
		return g.out.done(map[string]any{"removed": removed}, "nothing was there to remove")
	}
	return g.out.done(map[string]any{"removed": removed}, "removed %s", strings.Join(removed, ", "))
}

type statCmd struct {
	Paths  []string `arg:"" in:"volume" help:"Paths."`
	Volume string   `help:"Volume." short:"V"`
}

func (c *statCmd) Run(g *globals) error {
	r, shown := g.remote(c.Volume), false
	return eachArg(g.ctx, c.Paths, func(p string) error {
		m, err := r.meta(g.ctx, p)
		if err != nil {
			return err
		}
		if shown && !g.JSON {
			fmt.Fprintln(g.out.w)
		}
		shown = true
		return showStat(g, p, m)
	})
}

func showStat(g *globals, p string, m api.Meta) error {
	return g.out.value(m, func(w io.Writer) {
		fmt.Fprintf(w, "path    %s\ntype    %s\ninode   %d\nmode    %s %04o\nowner   %d:%d\nlinks   %d\nsize    %d\nused    %d\n",
			g.out.name(p), m.Type, m.Ino, modeString(m), m.Mode, m.Uid, m.Gid, m.Nlink, m.Size, m.Used)
		for _, t := range []struct {
			name string
			t    time.Time
		}{{"access", m.Atime}, {"modify", m.Mtime}, {"change", m.Ctime}, {"birth", m.Btime}} {
			fmt.Fprintf(w, "%-7s %s\n", t.name, t.t.Local().Format("2006-01-02 15:04:05.000000000"))
		}
		if m.Target != "" {
			inert.Fprintf(w, "target  %s\n", m.Target)
		}
		fmt.Fprintf(w, "etag    %s\n", m.ETag)
	})
}

type duCmd struct {
	Paths  []string `arg:"" optional:"" in:"volume" help:"Directories or files (default: the root)."`
	Human  bool     `name:"human-readable" help:"Ignored, for compatibility, as are -h and -sh: sizes are always human-readable."`
	Sum    bool     `name:"summarize" short:"s" help:"Ignored, for compatibility: only the total is shown."`
	Volume string   `help:"Volume." short:"V"`
}

func (c *duCmd) Run(g *globals) error {
	if len(c.Paths) == 0 {
		c.Paths = []string{"/"}
	}
	return eachArg(g.ctx, c.Paths, func(p string) error {
		d, err := client.Invoke(g.ctx, g.client(), apiv1.DiskUsage, api.DuReq{Volume: c.Volume, Path: p})
		if err != nil {
			return err
		}
		return g.out.value(d, func(w io.Writer) {
			inert.Fprintf(w, "%s  %s in %s and %s (%s apparent)\n",
				d.Path, size(d.Bytes), number(d.Files, "file"), number(d.Dirs, "directory"), size(d.Apparent))
		})
	})
}
