//go:build (linux || darwin) && !clientonly

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/client/fusemount"
	"github.com/strakefs/strake/internal/client/mount"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

const spoolName = mount.SpoolName

// spoolPlaces returns where this user's mounts keep their spools.
func (g *globals) spoolPlaces() mount.Places {
	switch {
	case g.Data != defaultData():
		return mount.InData(g.Data)
	case g.hasOwnServer():
		return mount.Defaults(g.Data)
	}
	return mount.Defaults("")
}

// mountReports describes this machine's remote mounts, and the spools of ended ones.
type mountReports []mount.Report

// surveyMounts calls mount.Places.Survey. It leaves out the mount of 'strake connect', which connectionStatus describes.
func surveyMounts(g *globals, flush bool) mountReports {
	return slices.DeleteFunc(g.spoolPlaces().Survey(g.ctx, flush), func(r mount.Report) bool { return r.Laptop })
}

func (list mountReports) needAttention() bool {
	return slices.ContainsFunc(list, func(r mount.Report) bool { return r.NeedsAttention() })
}

// concernServer reports whether a mount of the command's server needs attention.
func (list mountReports) concernServer(g *globals) bool {
	if !list.needAttention() {
		return false
	}
	store := g.client().StoreID(g.ctx)
	return slices.ContainsFunc(list, func(r mount.Report) bool {
		return r.NeedsAttention() && (store == "" || r.Store == "" || r.Store == store)
	})
}

// print names the files that the servers lack, and says what to do. Unless the mounts were flushed, it omits those that
// have no such files.
func (list mountReports) print(w io.Writer, flushed bool) {
	for i := range list {
		r := &list[i]
		name := fmt.Sprintf("the mount of %s at %s", r.Source, r.Dir)
		if r.Dir == "" { // its record cannot be read
			name = "a mount"
		}
		if r.User != "" {
			name += " as " + r.User
		}
		unsaved := printUnsent(io.Discard, "", &r.Changes, false)
		switch {
		case !r.Mounted:
			inert.Fprintf(w, "%s ended before everything was saved\n", name)
		case r.Error != "":
			inert.Fprintf(w, "%s: it is not known whether everything is saved: %s\n", name, r.Error)
		case unsaved:
			inert.Fprintf(w, "%s has not saved everything\n", name)
		case r.Saved:
			inert.Fprintf(w, "%s: everything is saved\n", name)
		case flushed:
			inert.Fprintf(w, "%s waits for its server\n", name)
		}
		printUnsent(w, r.Dir, &r.Changes, false)
		switch {
		case r.Mounted || r.Changes.UnsentFiles == 0:
		case r.Laptop:
			fmt.Fprintln(w, "to send them, run 'strake connect'. If the server is gone for good: 'strake disconnect --force'")
		default:
			inert.Fprintf(w, "to send them, mount that volume again as before, or anywhere with --server. "+
				"If its server is gone for good: strake spool extract %q\n", r.Spool)
		}
	}
}

func (*spoolListCmd) Run(g *globals) error {
	list := mountReports(g.spoolPlaces().Survey(g.ctx, true))
	err := g.out.value(map[string]mountReports{"mounts": list}, func(w io.Writer) {
		if list.print(w, true); len(list) == 0 {
			fmt.Fprintln(w, "this user has no remote mounts here, and no spool has unsent files")
		}
	})
	if err == nil && (list.needAttention() || slices.ContainsFunc(list, func(r mount.Report) bool { return !r.Saved })) {
		return errProblems
	}
	return err
}

func (c *spoolExtractCmd) Run(g *globals) error {
	before, files, err := mount.Extract(g.ctx, c.Spool)
	if err != nil {
		return err
	}
	return g.out.value(map[string]any{"files": files, "changes": before}, func(w io.Writer) {
		for _, name := range files {
			inert.Fprintf(w, "%s\n", name)
		}
		fmt.Fprintf(w, "extracted %s. Move them elsewhere, and check each: one with \"partial\" in its name has zeros in place of the parts that the server had\n",
			number(int64(len(files)), "file"))
		if len(before.Lost) > 0 {
			fmt.Fprintln(w, "the mount had also reported that some changes may be lost")
		}
		for _, name := range before.LostFiles {
			inert.Fprintf(w, "changes of %q are lost\n", name)
		}
	})
}

func (c *spoolSyncCmd) Run(g *globals) error {
	if c.Dir != "" {
		if err := syncMountAt(g.ctx, g, c.Dir); err != nil {
			return err
		}
	}
	return g.spoolPlaces().CheckEnded(c.Source)
}

func (*spoolSourcesCmd) Run(g *globals) error {
	for _, r := range surveyMounts(g, false) {
		if !r.Mounted && r.Changes.UnsentFiles > 0 {
			if _, err := fmt.Println(r.Source); err != nil {
				return err
			}
		}
	}
	return nil
}

// syncMountAt makes durable what was written to the mount at dir, as far as this user can reach it.
func syncMountAt(ctx context.Context, g *globals, dir string) error {
	err := g.spoolPlaces().Sync(ctx, dir)
	if !errors.Is(err, fsapi.NotExist) {
		return err
	}
	err = fusemount.SyncTop(ctx, dir) // it is the server's own mount, or another user's
	if errors.Is(err, syscall.EACCES) || errors.Is(err, syscall.ENOTCONN) || errors.Is(err, syscall.ENOENT) {
		return nil
	}
	return err
}

// helperTimeout is how long umount(8) waits for the server. It also runs at a shutdown, which a dead server must not hang.
const helperTimeout = 30 * time.Second

// Run syncs, and then unmounts as umount(8) would have. Unlike 'strake umount', that leaves bind mounts working. It
// unmounts even if the sync fails, since the mount's process keeps what is unsent.
func (c *spoolUmountCmd) Run(g *globals) error {
	dir := c.Args[0]
	has := func(option string) bool { return slices.Contains(c.Args[1:], option) }
	var unsaved error
	if !has("-l") && !has("-f") && !has("-N") { // the first two must not wait, and the third is for another namespace
		ctx, cancel := context.WithTimeout(g.ctx, helperTimeout)
		defer cancel()
		unsaved = syncMountAt(ctx, g, dir)
	}
	if g.ctx.Err() != nil {
		return fsapi.Errorf(fsapi.Interrupted, "%s stays mounted", dir)
	}
	command := append([]string{"/bin/umount", "--internal-only", "--no-canonicalize"}, c.Args...)
	if os.Getuid() != 0 { // only root may give those options
		command = []string{"/bin/fusermount", "-u", dir}
		if _, err := os.Stat("/bin/fusermount3"); err == nil {
			command[0] += "3"
		}
		if has("-l") {
			command = append(command, "-z")
		}
	}
	umount := exec.Command(command[0], command[1:]...) // by its full path, since umount(8) removes PATH
	umount.Stdout, umount.Stderr = os.Stdout, os.Stderr
	err := umount.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok { // it has printed the reason
		return exitError{exit.ExitCode(), unsaved}
	}
	return errors.Join(unsaved, err)
}
