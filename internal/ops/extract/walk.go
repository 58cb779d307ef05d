package extract

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// selection is a set of subtrees. The zero value is empty.
type selection struct {
	all   bool
	below map[string]*selection // unless all
}

func (s *selection) empty() bool { return !s.all && len(s.below) == 0 }

func (s *selection) add(names []string) {
	for _, name := range names {
		if s.below == nil {
			s.below = map[string]*selection{}
		}
		if s.below[name] == nil {
			s.below[name] = &selection{}
		}
		s = s.below[name]
	}
	s.all = true
}

// entry is one name in a volume.
type entry struct {
	path string // from "/"
	fsapi.Attr
}

// walker visits the selected entries of a volume and the directories above them, depth first by name. It
// stops when the context ends.
type walker struct {
	*run
	v *volume
	// visit is called for each entry. It returns false to skip the contents of a directory.
	visit func(*entry) bool
	// leave, if set, is called after the contents of a directory.
	leave func(*entry)
	// quiet keeps a first pass from reporting unreadable directories.
	quiet bool

	above []fsapi.Ino // the directories from the root to the current one
}

func (w *walker) walk(ctx context.Context) {
	root, err := w.v.inode(ctx, fsapi.RootIno)
	if err != nil {
		w.fail("/", err)
		return
	}
	w.descend(ctx, &entry{"/", root.Attr}, &w.v.wanted, w.Versions)
}

func (w *walker) fail(path string, err error) {
	if !w.quiet {
		w.problem(w.v.name, path, NoMetadata, err)
	}
}

func (w *walker) descend(ctx context.Context, e *entry, wanted *selection, versions bool) {
	if !w.visit(e) || e.Type != fsapi.TypeDirectory {
		return
	}
	w.above = append(w.above, e.Ino)
	defer func() { w.above = w.above[:len(w.above)-1] }()
	for d, err := range w.children(ctx, e.Ino, wanted) {
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			w.fail(e.path, err)
		case !validName(d.Name):
			w.fail(e.path, fmt.Errorf("it has an entry %q, which is not a valid name", d.Name))
		case !wanted.all: // an explicit path into the version history selects it
			w.descend(ctx, &entry{path.Join(e.path, d.Name), d.Attr}, wanted.below[d.Name], versions || w.onlyHistory(d))
		case !versions && w.onlyHistory(d):
			w.hidVersions = true
		default:
			w.descend(ctx, &entry{path.Join(e.path, d.Name), d.Attr}, wanted, versions)
		}
	}
	if w.leave != nil {
		w.leave(e)
	}
}

func (w *walker) children(ctx context.Context, dir fsapi.Ino, wanted *selection) iter.Seq2[*fsapi.Dirent, error] {
	if wanted.all {
		return w.v.Entries(ctx, dir)
	}
	return func(yield func(*fsapi.Dirent, error) bool) {
		for _, name := range slices.Sorted(maps.Keys(wanted.below)) {
			if a, err := w.v.lookup(ctx, dir, name); !yield(&fsapi.Dirent{Name: name, Attr: a}, err) {
				return
			}
		}
	}
}

func validName(name string) bool {
	return name != "" && name != "." && name != ".." && !strings.ContainsAny(name, "/\x00")
}

// onlyHistory reports whether d is a directory that holds only noncurrent S3 versions, and is hidden from mounts.
// The marker of a deleted directory is valid only below the S3 bucket that it names.
func (w *walker) onlyHistory(d *fsapi.Dirent) bool {
	marked := func(bucket fsapi.Ino) bool { return d.Attr.Rdev == objectmeta.DeletedDirRdev(uint64(bucket)) }
	return d.Attr.Type == fsapi.TypeDirectory && (d.Name == vfs.VersionsName || slices.ContainsFunc(w.above, marked))
}

func (v *volume) lookup(ctx context.Context, dir fsapi.Ino, name string) (a fsapi.Attr, err error) {
	err = v.View(ctx, func(tx *meta.Tx) error {
		in, err := tx.Lookup(dir, name)
		if err == nil {
			a = in.Attr
		}
		return err
	})
	return a, err
}

// inode holds the metadata that is restored for a file.
type inode struct {
	fsapi.Attr
	target   string
	xattrs   map[string][]byte
	settings []string // see settingsOf
}

func (v *volume) inode(ctx context.Context, ino fsapi.Ino) (out inode, err error) {
	err = v.View(ctx, func(tx *meta.Tx) error {
		in, err := tx.Inode(ino)
		if err != nil {
			return err
		}
		out = inode{Attr: in.Attr, target: in.Target, xattrs: map[string][]byte{}}
		out.settings = settingsOf(tx, in)
		names, err := tx.Xattrs(ino)
		for i := 0; i < len(names) && err == nil; i++ {
			out.xattrs[names[i]], err = tx.Xattr(ino, names[i])
		}
		return err
	})
	return out, err
}
