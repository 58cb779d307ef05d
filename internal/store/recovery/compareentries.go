package recovery

import (
	"context"
	"errors"
	"path"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// comparePage is the number of entries that one transaction lists.
const comparePage = 1000

// entryComparison finds the losses of one volume that meta.Carry.ChangedFiles does not report.
type entryComparison struct {
	present *meta.Store
	staged  *staged
	volume  fsapi.VolumeID
	name    string             // of the volume, in the plan
	visited map[fsapi.Ino]bool // damaged directories can form a cycle
}

// run adds to Plan.DroppedEmpty and Plan.DroppedTrash.
func (c *entryComparison) run(ctx context.Context) error {
	c.visited = map[fsapi.Ino]bool{}
	if _, err := c.walk(ctx, fsapi.RootIno, "/"); err != nil {
		return err
	}
	return c.compareTrash(ctx)
}

// walk compares the empty directories and special files below dir, and reports whether dir itself is empty.
func (c *entryComparison) walk(ctx context.Context, dir fsapi.Ino, dirPath string) (empty bool, err error) {
	if c.visited[dir] {
		return false, nil
	}
	c.visited[dir] = true
	for after := ""; ; {
		var page []fsapi.Dirent
		err := c.present.View(ctx, c.volume, func(tx *meta.Tx) (err error) {
			page, err = tx.ReadDir(dir, after, comparePage)
			return err
		})
		if err != nil || len(page) == 0 {
			return after == "", err
		}
		for i := range page {
			if err := c.compareEntry(ctx, &page[i], dirPath); err != nil {
				return false, err
			}
		}
		after = page[len(page)-1].Name
	}
}

func (c *entryComparison) compareEntry(ctx context.Context, e *fsapi.Dirent, dirPath string) error {
	if e.Type == fsapi.TypeRegular || e.Type == fsapi.TypeSymlink {
		return nil
	}
	name := path.Join(dirPath, e.Name)
	if e.Type == fsapi.TypeDirectory {
		if empty, err := c.walk(ctx, e.Ino, name); err != nil || !empty {
			return err
		}
	}
	return c.addIfDropped(ctx, &c.staged.DroppedEmpty, name, &e.Attr)
}

func (c *entryComparison) compareTrash(ctx context.Context) error {
	var after *meta.TrashEntry
	for {
		var page []meta.TrashEntry
		err := c.present.View(ctx, c.volume, func(tx *meta.Tx) (err error) {
			page, err = tx.ListTrash(after, comparePage)
			return err
		})
		if err != nil || len(page) == 0 {
			return err
		}
		for i := range page {
			if err := c.addIfDropped(ctx, &c.staged.DroppedTrash, path.Join("/", page[i].Path), &page[i].Attr); err != nil {
				return err
			}
		}
		after = &page[len(page)-1]
	}
}

// addIfDropped lists a present inode unless the restored metadata has it with the same content, under a name or in the trash.
func (c *entryComparison) addIfDropped(ctx context.Context, list *FileList, name string, present *fsapi.Attr) error {
	kept := false
	err := c.staged.meta.View(ctx, c.volume, func(tx *meta.Tx) error {
		in, err := tx.Inode(present.Ino)
		if errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		sameFile := in.Btime.Equal(present.Btime) // two histories may give one number to different files
		sameContent := in.Type != fsapi.TypeRegular || in.Size == present.Size && in.Mtime.Equal(present.Mtime)
		reachable := in.Nlink > 0 || in.Flags&meta.Trashed != 0
		kept = sameFile && sameContent && reachable
		return nil
	})
	if err == nil && !kept {
		list.add(name, c.name)
	}
	return err
}
