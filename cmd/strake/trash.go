package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"golang.org/x/term"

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

	Deletions bool   `help:"List files that were deleted together as one selection, with its id. A terminal gets this anyway."`
	ID        string `help:"List the items of this selection." placeholder:"ID"`
}

func (c *trashListCmd) Run(g *globals) error {
	if c.All && (c.Deletions || c.ID != "") || c.ID != "" && c.What != "" {
		return fsapi.Errorf(fsapi.Invalid, "--all cannot be combined with --deletions or --id, nor --id with a path")
	}
	req := api.TrashList{Volume: c.Volume, Limit: c.Limit, Deletions: c.Deletions, ID: c.ID}
	req.Ino, req.Path = parseTrashRef(c.What)
	req.Trees = c.What != "" || !c.All && !g.JSON
	// Scripts find the inode of each deleted file in the table, so only a person gets selections unasked.
	forPerson := c.What == "" && req.Trees && !c.Deletions && term.IsTerminal(int(os.Stdout.Fd()))
	req.Deletions = req.Deletions || forPerson
	l, err := client.Invoke(g.ctx, g.client(), apiv1.ListTrash, req)
	if forPerson && errors.Is(err, fsapi.Invalid) { // the server is of an earlier release
		req.Deletions = false
		l, err = client.Invoke(g.ctx, g.client(), apiv1.ListTrash, req)
	}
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
			var ino any = e.Ino
			what := e.Path
			if e.Type == api.TypeSelection {
				ino, holds, what = "-", count(e.Entries), describeSelection(e)
			}
			t = append(t, []any{ino, typ, size(bytes), holds, when(e.Deleted), when(e.Expires), cmp.Or(e.UserName, userName(e.User)), what})
		}
		rows(w, []any{"INODE", "TYPE", "SIZE", "ENTRIES", "DELETED", "EXPIRES", "BY", "PATH"}, t)
		if l.More {
			fmt.Fprintln(w, "there is more: raise --limit")
		}
	})
}

// describeSelection names the first items of a selection, and the flag that selects all of it.
func describeSelection(e *api.TrashEntry) string {
	var paths []string
	for _, name := range e.Names {
		paths = append(paths, path.Join(e.Path, name))
	}
	text := strings.Join(paths, ", ")
	if rest := e.Items - int64(len(paths)); rest > 0 {
		text += fmt.Sprintf(" and %d more", rest)
	}
	return text + " (--id " + e.ID + ")"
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
	What      string        `arg:"" optional:"" in:"volume,inode,deleted" help:"Original path, to restore its latest deletion; or an inode number from 'strake trash list'."`
	To        string        `arg:"" optional:"" in:"volume" help:"Path to restore to (default: where it was)."`
	Volume    string        `help:"Volume." short:"V"`
	OlderThan time.Duration `help:"Choose what was deleted longer ago than this."`
	All       bool          `help:"For a directory, also restore the files that were deleted from it at earlier times." short:"a"`
	ID        []string      `help:"Restore this selection from 'strake trash list'." placeholder:"ID"`
	KeepBoth  bool          `help:"If the path is taken, restore beside it, as 'letter (restored).txt'."`
}

func (c *trashRestoreCmd) Validate() error {
	if c.What == "" && len(c.ID) == 0 {
		return errors.New("say what to restore: a path, or an inode number or --id from 'strake trash list'")
	}
	return nil
}

func (c *trashRestoreCmd) Help() string {
	return `Examples:
  strake trash restore /photos               a directory with all that was in it
  strake trash restore /photos /old-photos   the same, to another place
  strake trash restore 4711                  an older one, by its number in strake trash list

Existing files are never overwritten. If the directory still exists, the files that were last deleted from it are restored.
If some of them have already left the trash, the command names them and fails, after it has restored the others.`
}

func (c *trashRestoreCmd) Run(g *globals) error {
	req := api.TrashRestore{Volume: c.Volume, To: c.To, All: c.All, IDs: c.ID, KeepBoth: c.KeepBoth}
	req.Ino, req.Path = parseTrashRef(c.What)
	if c.OlderThan > 0 {
		req.Before = time.Now().Add(-c.OlderThan)
	}
	r, err := client.Invoke(g.ctx, g.client(), apiv1.RestoreTrash, req)
	if err != nil {
		return err
	}
	complete := r.Missing == 0 && len(r.Failed) == 0
	err = g.out.value(r, func(w io.Writer) {
		if complete {
			inert.Fprintf(w, "restored %s", r.Path)
		} else {
			inert.Fprintf(w, "incomplete: only %d of %d files and directories came back to %s", r.Entries, r.Entries+r.Skipped+r.Missing, r.Path)
		}
		if complete && r.Entries > 1 {
			fmt.Fprintf(w, " (%d files and directories)", r.Entries)
		}
		fmt.Fprintln(w)
		for _, f := range r.Failed {
			inert.Fprintf(w, "%s stays in the trash: %s\n", f.Path, f.Message)
		}
		if r.Skipped > 0 && len(r.Failed) == 0 {
			inert.Fprintf(w, "%d stay in the trash because their names are taken: %s\n",
				r.Skipped, g.advice("strake trash list %s --volume %s", r.Path, c.Volume))
		}
		printMissing(w, &r)
	})
	switch {
	case err != nil || complete:
		return err
	case r.Missing > 0:
		return errors.New("some files are missing, but a snapshot may have them: " + g.advice("strake versions %s --volume %s", r.Path, c.Volume))
	}
	return errors.New("some files stay in the trash")
}

// missingReasons explains the values of api.TrashRestored.MissingReason.
var missingReasons = map[string]string{
	"space": " to make room for a write", "quota": " because later deletions exceeded a quota", "expired": " at the end of their time",
	"emptied": " because the file was deleted from it under another name",
}

// printMissing names what a restore did not find in the trash any more.
func printMissing(w io.Writer, r *api.TrashRestored) {
	if r.Missing == 0 {
		return
	}
	fmt.Fprintf(w, "%d had already left the trash%s:\n", r.Missing, missingReasons[r.MissingReason])
	for _, p := range r.MissingPaths {
		inert.Fprintf(w, "  %s\n", p)
	}
	if rest := r.Missing - int64(len(r.MissingPaths)); rest > 0 {
		fmt.Fprintf(w, "  and %d more\n", rest)
	}
}

type trashEmptyCmd struct {
	Path      string        `arg:"" optional:"" in:"volume,deleted" help:"Only the latest deletion at this path, with its contents."`
	Volume    string        `help:"Volume." short:"V"`
	OlderThan time.Duration `help:"Only what was deleted longer ago than this."`
	Ino       uint64        `help:"Only this inode." placeholder:"N"`
	ID        []string      `help:"Only this selection from 'strake trash list'." placeholder:"ID"`
	Yes       bool          `help:"Do not ask on a terminal before emptying the trash of the whole volume." short:"y"`
}

func (*trashEmptyCmd) Validate(k *kong.Context) error {
	for _, p := range k.Path {
		if p.Flag != nil && p.Flag.Name == "ino" && p.Flag.Target.IsZero() {
			return errors.New("there is no inode 0: name one from 'strake trash list', or leave out --ino to mean the whole volume")
		}
		if p.Flag != nil && p.Flag.Name == "id" && p.Flag.Target.Len() == 0 {
			return errors.New("the id is empty: name one from 'strake trash list', or leave out --id to mean the whole volume")
		}
	}
	return refuseEmptyPath(k)
}

func (c *trashEmptyCmd) Run(g *globals) error {
	if c.Path != "" && (c.OlderThan > 0 || c.Ino != 0) {
		return fsapi.Errorf(fsapi.Invalid, "a path cannot be combined with --older-than or --ino")
	}
	if len(c.ID) > 0 && (c.Path != "" || c.OlderThan > 0 || c.Ino != 0) {
		return fsapi.Errorf(fsapi.Invalid, "--id cannot be combined with a path, --older-than or --ino")
	}
	n, err := c.purge(g)
	if err != nil {
		return err
	}
	return g.out.done(n, "permanently deleted %s", number(n.Count, "entry"))
}

func (c *trashEmptyCmd) purge(g *globals) (api.Count, error) {
	if len(c.ID) > 0 {
		return client.Invoke(g.ctx, g.client(), apiv1.PurgeTrash, api.TrashPurge{Volume: c.Volume, IDs: c.ID})
	}
	req, question := api.TrashEmpty{Volume: c.Volume, Ino: c.Ino, Path: c.Path}, "Empty the whole trash?"
	if c.OlderThan > 0 {
		req.Before, question = time.Now().Add(-c.OlderThan), "Delete all that is so old from the trash?"
	}
	if c.Ino == 0 && c.Path == "" && !c.Yes {
		if err := g.confirmOmitted(c.Volume, "", question); err != nil {
			return api.Count{}, err
		}
	}
	if c.Ino == 0 {
		g.announce("emptying the trash of", c.Volume, c.Path)
	}
	return client.Invoke(g.ctx, g.client(), apiv1.EmptyTrash, req)
}
