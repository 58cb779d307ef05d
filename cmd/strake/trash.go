package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os/user"
	"slices"
	"strconv"
	"time"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

type trashCmd struct {
	List    trashListCmd    `cmd:"" help:"List deleted files, newest first. A directory is one line, with the size of its contents."`
	Restore trashRestoreCmd `cmd:"" help:"Restore a deleted file, or a directory with its contents."`
	Empty   trashEmptyCmd   `cmd:"" help:"Delete files from the trash permanently. A member deletes those of their private folder."`
}

type trashListCmd struct {
	What    string `arg:"" optional:"" in:"volume,inode,deleted" help:"List only files deleted from this directory, which may itself be deleted: a path, or an inode number from the list."`
	Volume  string `help:"Volume." short:"V"`
	Limit   int    `help:"Maximum entries to list." default:"1000"`
	Reverse bool   `help:"The oldest first." short:"r"`
	All     bool   `help:"List each deleted file separately, oldest first, as --json does." short:"a"`
}

func (c *trashListCmd) Run(g *globals) error {
	req := api.TrashList{Volume: c.Volume, Limit: c.Limit}
	req.Ino, req.Path = parseTrashRef(c.What)
	req.Trees = c.What != "" || !c.All && !g.JSON
	l, err := client.Invoke(g.ctx, g.client(), apiv1.ListTrash, req)
	if err != nil {
		return err
	}
	if c.Reverse {
		slices.Reverse(l.Entries)
	}
	return g.out.value(l, func(w io.Writer) {
		var t [][]any
		for i := range l.Entries {
			e := &l.Entries[i]
			typ, bytes, holds := e.Type, e.Size, ""
			if e.Type == "directory" {
				bytes, holds = e.Bytes, count(e.Entries)
			}
			if e.Link {
				typ = "link"
			}
			t = append(t, []any{e.Ino, typ, size(bytes), holds, when(e.Deleted), when(e.Expires), cmp.Or(e.UserName, userName(e.User)), e.Path})
		}
		rows(w, []any{"INODE", "TYPE", "SIZE", "ENTRIES", "DELETED", "EXPIRES", "BY", "PATH"}, t)
		if l.More {
			fmt.Fprintln(w, "there is more: raise --limit")
		}
	})
}

// parseTrashRef interprets an argument as an inode number from 'trash list' if it is a positive integer, and
// otherwise as a path.
func parseTrashRef(what string) (ino uint64, path string) {
	if ino, err := strconv.ParseUint(what, 10, 64); err == nil && ino > 0 {
		return ino, ""
	}
	return 0, what
}

// userName returns the local name of a uid, its number if it has no name, or "-" for nil.
func userName(uid *uint32) string {
	if uid == nil {
		return "-"
	}
	id := strconv.FormatUint(uint64(*uid), 10)
	if u, err := user.LookupId(id); err == nil {
		return u.Username
	}
	return id
}

type trashRestoreCmd struct {
	What      string        `arg:"" in:"volume,inode,deleted" help:"Original path, to restore its latest deletion; or an inode number from 'strake trash list'."`
	To        string        `arg:"" optional:"" in:"volume" help:"Path to restore to (default: where it was)."`
	Volume    string        `help:"Volume." short:"V"`
	OlderThan time.Duration `help:"Choose what was deleted longer ago than this."`
	All       bool          `help:"For a directory, also restore the files that were deleted from it at earlier times." short:"a"`
}

func (c *trashRestoreCmd) Help() string {
	return `Examples:
  strake trash restore /photos               a directory with all that was in it
  strake trash restore /photos /old-photos   the same, to another place
  strake trash restore 4711                  an older one, by its number in strake trash list

Existing files are never overwritten. If the directory still exists, the files that were last deleted from it are restored.`
}

func (c *trashRestoreCmd) Run(g *globals) error {
	req := api.TrashRestore{Volume: c.Volume, To: c.To, All: c.All}
	req.Ino, req.Path = parseTrashRef(c.What)
	if c.OlderThan > 0 {
		req.Before = time.Now().Add(-c.OlderThan)
	}
	return report(g, apiv1.RestoreTrash, req, func(w io.Writer, r api.TrashRestored) {
		inert.Fprintf(w, "restored %s", r.Path)
		if r.Entries > 1 {
			fmt.Fprintf(w, " (%d files and directories)", r.Entries)
		}
		fmt.Fprintln(w)
		if r.Skipped > 0 {
			inert.Fprintf(w, "%d stay in the trash because their names are taken: %s\n",
				r.Skipped, g.advice("strake trash list %s --volume %s", r.Path, c.Volume))
		}
	})
}

type trashEmptyCmd struct {
	Path      string        `arg:"" optional:"" in:"volume,deleted" help:"Only the latest deletion at this path, with its contents."`
	Volume    string        `help:"Volume." short:"V"`
	OlderThan time.Duration `help:"Only what was deleted longer ago than this."`
	Ino       uint64        `help:"Only this inode." placeholder:"N"`
}

func (*trashEmptyCmd) Validate(k *kong.Context) error {
	for _, p := range k.Path {
		if p.Flag != nil && p.Flag.Name == "ino" && p.Flag.Target.IsZero() {
			return errors.New("there is no inode 0: name one from 'strake trash list', or leave out --ino to mean the whole volume")
		}
	}
	return refuseEmptyPath(k)
}

func (c *trashEmptyCmd) Run(g *globals) error {
	if c.Path != "" && (c.OlderThan > 0 || c.Ino != 0) {
		return fsapi.Errorf(fsapi.Invalid, "a path cannot be combined with --older-than or --ino")
	}
	req := api.TrashEmpty{Volume: c.Volume, Ino: c.Ino, Path: c.Path}
	if c.OlderThan > 0 {
		req.Before = time.Now().Add(-c.OlderThan)
	}
	if c.Ino == 0 {
		if err := g.confirmOmitted(c.Volume, c.Path, "Empty the whole trash?"); err != nil {
			return err
		}
		g.announce("emptying the trash of", c.Volume, c.Path)
	}
	n, err := client.Invoke(g.ctx, g.client(), apiv1.EmptyTrash, req)
	if err != nil {
		return err
	}
	return g.out.done(n, "permanently deleted %s", number(n.Count, "entry"))
}
