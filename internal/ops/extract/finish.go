package extract

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// finish restores the attributes of an entry and moves it to its final path, or reports why it cannot. The
// content must have been synced. After a failure, the part file is kept only if it can be resumed.
func (c *copier) finish(ctx context.Context, f *file) {
	defer c.advance(f, f.Size)
	in, err := c.v.inode(ctx, f.Ino)
	switch {
	case err != nil:
		c.problem(c.v.name, f.path, NoMetadata, err)
		return
	case f.Type == fsapi.TypeDirectory:
		var fd int
		if fd, err = c.dest.dir(c.pathOf(&f.entry)); err == nil {
			c.setAttrs(f, dirTarget(fd), &in)
			if !canSyncFS(fd) {
				err = syncDir(fd)
			}
		}
	case f.writeErr != nil:
		err = f.writeErr
	case f.readErr != nil:
		c.problem(c.v.name, f.path, Unreadable, errors.Join(f.readErr, c.keepDamaged(f)))
	case f.first != nil && f.first.readErr != nil:
		c.problem(c.v.name, f.path, Unreadable, f.first.readErr)
	case f.staged:
		err = c.placePart(f, &in)
	default:
		err = c.placeLink(ctx, f)
	}
	if err != nil {
		c.notWritten(&f.entry, err)
	}
	if stage := c.dest.stage; f.staged && (err != nil || f.readErr != nil) && !stage.has(f.id+offsetSuffix) {
		stage.remove(f.id + partSuffix)
	}
}

func (c *copier) setAttrs(f *file, t attrTarget, in *inode) {
	if err := t.apply(in); err != nil {
		c.warn(c.v.name, f.path, Attributes, err)
	}
}

// placePart completes a staged entry and moves it into place. Symlinks and special files are created only now.
func (c *copier) placePart(f *file, in *inode) (err error) {
	stage, part := c.dest.stage, f.id+partSuffix
	switch f.Type {
	case fsapi.TypeRegular:
		stage.remove(f.id + offsetSuffix)
	case fsapi.TypeSymlink:
		err = retry(func() error { return unix.Symlinkat(in.target, stage.fd, part) })
	default: // by path, since macOS has no mknodat
		err = retry(func() error { return unix.Mknod(stage.pathOf(part), typeBits(f.Type)|0o600, int(f.Rdev)) })
	}
	if err != nil {
		return fmt.Errorf("create a %s: %w", api.TypeName(f.Type), err)
	}
	c.setAttrs(f, stage.target(part), in)
	return c.place(f, part)
}

// placeLink creates an additional hard link to a copied file. If that fails, it copies the file again.
func (c *copier) placeLink(ctx context.Context, f *file) error {
	stage := c.dest.stage
	if stage.link(slot{dir: stage.fd, name: f.id + linkSuffix}, f.id+tempSuffix) == nil {
		return c.place(f, f.id+tempSuffix)
	}
	c.warn(c.v.name, f.path, Attributes, errors.New("cannot link it to its other name, so it is a separate file"))
	// flush has already reset c.batch, so the nested flush handles only this file.
	c.stage(ctx, f)
	c.flush(ctx)
	return nil
}

// place renames a complete staged file to its final path. Without Overwrite it never replaces an existing file,
// and returns errDiffers unless the contents are equal.
func (c *copier) place(f *file, staged string) error {
	stage := c.dest.stage
	defer stage.remove(staged)
	s, err := c.dest.slot(c.pathOf(&f.entry))
	if err != nil {
		return err
	}
	if s.existing != nil && !c.Overwrite {
		if !f.mayEqual(s) {
			return errDiffers
		}
		if same, err := stage.equals(staged, s); !same {
			return cmp.Or(err, error(errDiffers))
		}
		c.keep(f, s)
		return nil
	}
	c.saveLinkSource(f, slot{dir: stage.fd, name: staged})
	if err := stage.move(staged, s); err != nil {
		return err
	}
	c.reportCiphertext(f)
	c.result.Files++
	c.result.Bytes += f.dataBytes()
	return nil
}

// keepDamaged saves the readable parts of f under its name plus DamagedSuffix, if KeepDamaged is set.
func (c *copier) keepDamaged(f *file) error {
	if !c.KeepDamaged {
		return nil
	}
	c.dest.stage.remove(f.id + offsetSuffix)
	s, err := c.dest.slot(c.pathOf(&f.entry) + DamagedSuffix)
	if err == nil && s.existing != nil && !c.Overwrite {
		err = errDiffers
	}
	if err == nil {
		err = c.dest.stage.move(f.id+partSuffix, s)
	}
	return fsapi.Wrap(fsapi.IO, err, "save "+f.path+DamagedSuffix)
}
