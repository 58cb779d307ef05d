package main

import (
	"cmp"
	"io"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

type folderCmd struct {
	Share   folderShareCmd   `cmd:"" help:"Let a person, a group or everybody read a folder, or change it too."`
	Unshare folderUnshareCmd `cmd:"" help:"Stop sharing a folder with a person, a group or everybody."`
	List    folderListCmd    `cmd:"" help:"List shared folders."`
}

// folderWith are the arguments that name one share.
type folderWith struct {
	Path      string `arg:"" in:"volume" help:"The folder."`
	User      string `arg:"" optional:"" help:"The person or user."`
	Group     string `help:"A group, in place of a person." placeholder:"GROUP"`
	Everybody bool   `help:"Every user of this server, now and later, in place of a person."`
	Volume    string `help:"Volume." short:"V"`
}

func (c *folderWith) set(g *globals, access api.FolderAccess, create bool, text string) error {
	if c.User == "" && c.Group == "" && !c.Everybody {
		return fsapi.Errorf(fsapi.Invalid, "say with whom: a person's name after the folder, --group GROUP or --everybody")
	}
	req := api.FolderShareSet{Volume: c.Volume, Path: c.Path, User: c.User, Group: c.Group, Everybody: c.Everybody, Access: access, Create: create}
	return report(g, apiv1.ShareFolder, req, func(w io.Writer, s api.FolderShare) {
		inert.Fprintf(w, text, s.Path, recipient(&s))
		printGrants(w, alsoEnded, s.Ended)
	})
}

func recipient(s *api.FolderShare) string {
	if s.Group != "" {
		return "group " + s.Group
	}
	return cmp.Or(s.User, "everybody")
}

type folderShareCmd struct {
	With   folderWith `embed:""`
	Write  bool       `help:"They may add, change and delete files, too."`
	Create bool       `help:"Make the folder if it is missing."`
}

func (c *folderShareCmd) Help() string {
	return `Examples:
  strake folder share /photos --everybody
  strake folder share /home/anna/holiday ben --write

A share follows its folder when that is renamed or moved.`
}

func (c *folderShareCmd) Run(g *globals) error {
	if c.Write {
		return c.With.set(g, api.FolderWrite, c.Create, "shared %s with %s, to read and write\n")
	}
	return c.With.set(g, api.FolderRead, c.Create, "shared %s with %s, to read\n")
}

type folderUnshareCmd struct {
	With folderWith `embed:""`
}

func (c *folderUnshareCmd) Run(g *globals) error {
	return c.With.set(g, api.FolderNone, false, "took back the share of %s with %s\n")
}

type folderListCmd struct{}

func (c *folderListCmd) Run(g *globals) error {
	return report(g, apiv1.ListSharedFolders, api.Empty{}, func(w io.Writer, l api.FolderShares) {
		var t [][]any
		for i := range l.Shares {
			s, note := &l.Shares[i], ""
			switch {
			case s.Missing && s.ByPath:
				note = "no folder has this path now"
			case s.Missing:
				note = "the folder is gone, or where the share does not follow"
			case s.Suspended:
				note = "suspended: who shared it is disabled, or no longer an administrator"
			case s.ByPath:
				note = "goes by the path"
			}
			t = append(t, []any{s.Volume, s.Path, recipient(s), string(s.Access), cmp.Or(s.From, "-"), note})
		}
		rows(w, []any{"VOLUME", "FOLDER", "WITH", "MAY", "BY", ""}, t)
	})
}
