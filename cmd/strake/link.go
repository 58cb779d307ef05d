package main

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

type linkCmd struct {
	Create linkCreateCmd `cmd:"" help:"Create a link to a file or directory; it is shown once."`
	List   linkListCmd   `cmd:"" help:"List links."`
	Remove linkRemoveCmd `cmd:"" help:"Remove a link."`
}

type linkCreateCmd struct {
	target
	For   spanFlag `help:"How long it works, as in 7d." placeholder:"TIME" xor:"end"`
	Until timeFlag `help:"Until when it works, as in 2027-01-31." placeholder:"TIME" xor:"end"`

	Password     bool   `help:"Ask for a password that visitors must give." xor:"password"`
	PasswordFile string `help:"File that holds that password." type:"path" placeholder:"FILE" xor:"password"`

	Upload     bool     `help:"Let visitors add files to the directory. They never replace one." xor:"upload"`
	UploadOnly bool     `help:"Like --upload, but visitors cannot list or read the directory." xor:"upload"`
	MaxSize    sizeFlag `help:"Size of all uploads together (default: 10GiB)." placeholder:"SIZE"`
	MaxFiles   int64    `help:"Number of uploads (default: 1000)." placeholder:"N"`

	Yes bool `short:"y" help:"Do not ask on a terminal before a link to the top of a volume. The warning is still printed."`
}

// confirmTop warns about a link to the root of a volume or snapshot, and asks for confirmation if it can.
func (c *linkCreateCmd) confirmTop(g *globals) error {
	m, err := g.client().Stat(g.ctx, c.Volume, c.Path)
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Access) {
		return nil // the request that creates the link reports this error
	}
	if err != nil {
		return err
	}
	isRoot := m.Ino == fsapi.RootIno.Serial() || m.Ino == (fsapi.FirstSnapshotIno|fsapi.RootIno).Serial()
	if !isRoot {
		return nil
	}
	if c.UploadOnly {
		printWarning("anybody who has this link can add files at the top of the volume")
	} else {
		printWarning("this link is to the top of the volume: anybody who has it can read the whole volume, private folders included")
	}
	if !c.Yes && interactive(g) && !askYesNo(g, "Create the link?") {
		return errors.New("no link was created")
	}
	return nil
}

// password reads the link's password. It returns "" if no flag asks for one.
func (c *linkCreateCmd) password() (string, error) {
	if !c.Password && c.PasswordFile == "" {
		return "", nil
	}
	password, err := readPassword(c.PasswordFile, "Password of the link: ", "--password-file")
	if err == nil && password == "" {
		err = fsapi.Errorf(fsapi.Invalid, "the password is empty: give one, or leave the flag out")
	}
	return password, err
}

func (c *linkCreateCmd) Run(g *globals) error {
	end := c.Until.Time
	if end.IsZero() {
		end = c.For.fromNow()
	}
	if end.IsZero() {
		return fsapi.Errorf(fsapi.Invalid, "give the link's lifetime: --for 7d, or --until 2027-01-31")
	}
	if err := c.confirmTop(g); err != nil {
		return err
	}
	password, err := c.password()
	if err != nil {
		return err
	}
	s, err := client.Invoke(g.ctx, g.client(), apiv1.CreateLink, api.ShareCreate{
		Volume: c.Volume, Path: c.Path, Expires: end, Password: password,
		Upload: c.Upload, UploadOnly: c.UploadOnly, MaxBytes: int64(c.MaxSize), MaxFiles: c.MaxFiles,
	})
	if err != nil {
		return err
	}
	g.announce("created a link to", c.Volume, s.Path)
	if s.Address == "" {
		return g.out.done(s, "%s (of the HTTP server, which listens nowhere now: see rest.listen)", s.Link)
	}
	return g.out.done(s, "%s", s.Address)
}

type linkListCmd struct{}

func (c *linkListCmd) Run(g *globals) error {
	return report(g, apiv1.ListLinks, api.Empty{}, func(w io.Writer, l api.Shares) {
		var t [][]any
		for _, s := range l.Shares {
			t = append(t, []any{s.ID, s.Volume, s.Path, when(s.Created), when(s.Expires), s.User, shareAllows(&s)})
		}
		rows(w, []any{"LINK", "VOLUME", "PATH", "CREATED", "WORKS UNTIL", "USER", "ALLOWS"}, t)
	})
}

func shareAllows(s *api.Share) string {
	if s.Missing {
		return "nothing now: it is gone, or where the link does not follow"
	}
	var list []string
	u := s.Uploads
	if u == nil || !u.UploadOnly {
		list = append(list, "read")
	}
	if u != nil {
		list = append(list, fmt.Sprintf("upload (%d of %d files, %s of %s)", u.Files, u.MaxFiles, size(u.Bytes), size(u.MaxBytes)))
	}
	if s.Protected {
		list = append(list, "with a password")
	}
	return strings.Join(list, ", ")
}

type linkRemoveCmd struct {
	ID string `arg:"" help:"The link, as 'strake link list' names it."`
}

func (c *linkRemoveCmd) Run(g *globals) error {
	if _, err := client.Invoke(g.ctx, g.client(), apiv1.DeleteLink, api.ShareID{ID: c.ID}); err != nil {
		return err
	}
	return g.out.done(api.ShareID{ID: c.ID}, "the link %s is revoked", c.ID)
}

type auditCmd struct {
	User   string   `help:"Only users and tokens whose name contains this text, or the access key with this id." placeholder:"NAME"`
	Text   string   `help:"Only actions and paths that contain this text." placeholder:"TEXT"`
	Before timeFlag `help:"Only events before this time, as in 2027-01-31." placeholder:"TIME"`
	Limit  int      `help:"Maximum events to list, up to 1000." default:"100"`
}

func (c *auditCmd) Run(g *globals) error {
	l, err := client.Invoke(g.ctx, g.client(), apiv1.AuditLog, api.AuditReq{User: c.User, Text: c.Text, Before: c.Before.Time, Limit: c.Limit})
	if err != nil {
		return err
	}
	if l.Disabled && !g.JSON {
		return g.out.done(l, "the audit log is disabled: users.audit is off in the server's configuration")
	}
	return g.out.value(l, func(w io.Writer) {
		var t [][]any
		for _, e := range l.Events {
			t = append(t, []any{when(e.Time), e.User, e.Address, e.Door, e.Action, e.Resource, e.Status})
		}
		rows(w, []any{"TIME", "USER", "FROM", "DOOR", "ACTION", "WHAT", "STATUS"}, t)
		for _, u := range l.Unread {
			inert.Fprintf(w, "the audit log of node %s cannot be read, so events that only it has are missing: %s\n", u.Node, u.Error)
		}
	})
}
