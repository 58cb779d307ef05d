package extract

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// settingsOf describes what only Strake can store of an inode, so that the user can set it again. A damaged setting
// does not keep the content from being extracted.
func settingsOf(tx *meta.Tx, in *meta.Inode) (list []string) {
	add := func(what string, value any, err error) {
		if err != nil {
			value = "that cannot be read"
		}
		list = append(list, fmt.Sprint(what, " ", value))
	}
	if in.Flags&meta.HasPolicy != 0 {
		p, err := tx.Policy(in.Ino)
		add("the storage policy", p, err)
	}
	if in.Flags&meta.HasQuota != 0 || in.Ino == fsapi.RootIno {
		if q, err := tx.Quota(in.Ino); err != nil || q != (meta.Quota{}) {
			add("the quota", fmt.Sprintf("of %d bytes and %d inodes", q.Bytes, q.Inodes), err)
		}
	}
	if in.Flags&meta.HasRetention != 0 {
		r, err := tx.Retention(in)
		add("the retention", r, err)
	}
	return list
}

func (c *copier) omit(path string, reason Reason, detail string) {
	c.send(Event{Volume: c.v.name, Omitted: &Finding{path, api.RawIfNotUTF8(path), reason, detail}})
}

// noteOmissions reports the settings of an entry, and counts it if it loses its owner or group.
func (c *copier) noteOmissions(e *entry, in *inode) {
	if len(in.settings) > 0 {
		c.omit(e.path, Settings, strings.Join(in.settings, "; "))
	}
	if c.pathOf(e) != "/" && !maySetOwner(&e.Attr) {
		c.foreign++
	}
}

// maySetOwner reports whether this user can give a file the owner and group of a.
func maySetOwner(a *fsapi.Attr) bool {
	user := os.Geteuid()
	if user == 0 || int(a.Uid) != user {
		return user == 0
	}
	groups, _ := os.Getgroups() // without them, too much is reported
	return slices.Contains(append(groups, os.Getegid()), int(a.Gid))
}

// reportOmissions names what is missing of the volume as a whole.
func (c *copier) reportOmissions(ctx context.Context) {
	if c.foreign > 0 {
		c.omit("", Owners, fmt.Sprintf("the owner or group of %d of its entries: only root can set those", c.foreign))
	}
	if c.foreign = 0; c.Snapshot != "" || !c.v.wanted.all {
		return
	}
	var trash []meta.TrashEntry
	err := c.v.View(ctx, func(tx *meta.Tx) (err error) {
		trash, err = tx.ListTrash(nil, 1)
		return err
	})
	if err != nil || len(trash) > 0 {
		c.omit("", Trash, "the files in its trash: 'strake recover' brings those back too")
	}
	if contents, err := c.v.contents(ctx); err != nil || len(contents.Snapshots) > 0 {
		c.omit("", Snapshots, "its snapshots: --snapshot extracts one")
	}
}
