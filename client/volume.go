package client

import (
	"cmp"
	"context"
	"io"
	"iter"
	"strings"

	rest "github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

// Volume is one file system of a server. It is safe for concurrent use. The errors of methods that take a name are of
// type [*io/fs.PathError].
type Volume struct {
	rest *rest.Client
	name string
}

// checkName refuses what the server would resolve to another name than the one written, such as "" to the root.
func checkName(name string) error {
	if name == "/" || name == "." {
		return nil
	}
	for element := range strings.SplitSeq(strings.TrimPrefix(name, "/"), "/") {
		if element == "" || element == "." || element == ".." || strings.ContainsRune(element, 0) {
			return invalid(`invalid name %q: no element may be empty, "." or "..", or contain NUL`, name)
		}
	}
	return nil
}

// absolute returns a checked name as the server takes it.
func absolute(name string) string {
	if name == "." {
		return "/"
	}
	return "/" + strings.TrimPrefix(name, "/")
}

// request checks a name, calls fn with its absolute form, and converts the error.
func request(ctx context.Context, op, name string, fn func(path string) error) error {
	err := checkName(name)
	if err == nil {
		err = classify(ctx, fn(absolute(name)))
	}
	return pathError(op, name, err)
}

// Stat describes a file. It follows a symbolic link.
func (v *Volume) Stat(ctx context.Context, name string) (*FileInfo, error) {
	return v.stat(ctx, "stat", name, v.rest.Stat)
}

// Lstat is like Stat, but describes a symbolic link itself.
func (v *Volume) Lstat(ctx context.Context, name string) (*FileInfo, error) {
	return v.stat(ctx, "lstat", name, v.rest.Meta)
}

func (v *Volume) stat(ctx context.Context, op, name string, get func(ctx context.Context, volume, path string) (api.Meta, error)) (info *FileInfo, err error) {
	err = request(ctx, op, name, func(path string) error {
		m, err := get(ctx, v.name, path)
		if err == nil {
			info = infoOf(name, &m)
		}
		return err
	})
	return info, err
}

// List yields the entries of a directory in order of name, without following symbolic links among them. It fetches
// them page by page, so the directory may have any size. Entries that are added or removed meanwhile may or may not
// appear; all others appear once. An error ends the sequence.
func (v *Volume) List(ctx context.Context, dir string) iter.Seq2[*FileInfo, error] {
	return func(yield func(*FileInfo, error) bool) {
		err := request(ctx, "list", dir, func(path string) error {
			for m, err := range v.rest.List(ctx, v.name, path) {
				if err != nil || !yield(entryOf(m), nil) {
					return err
				}
			}
			return nil
		})
		if err != nil {
			yield(nil, err)
		}
	}
}

// ReadFile returns the content of a file. If an upload or a rename replaces the file meanwhile, it completes with the
// old version; a change in place can make it fail with [ErrChanged].
func (v *Volume) ReadFile(ctx context.Context, name string) ([]byte, error) {
	if err := checkName(name); err != nil {
		return nil, pathError("read", name, err)
	}
	content, err := v.rest.Open(ctx, v.name, absolute(name))
	if err != nil {
		return nil, pathError("read", name, readError(ctx, err))
	}
	defer content.Close()
	data, err := io.ReadAll(content)
	if err != nil {
		return nil, pathError("read", name, readError(ctx, err))
	}
	return data, nil
}

// Mkdir creates a directory, with the mode 0777 less the server's umask.
func (v *Volume) Mkdir(ctx context.Context, name string) error {
	return request(ctx, "mkdir", name, func(path string) error {
		return v.rest.Batch(ctx, v.name, api.BatchOp{Op: "mkdir", Path: path})
	})
}

// MkdirAll is like Mkdir, but also creates missing parents, and succeeds if the directory exists.
func (v *Volume) MkdirAll(ctx context.Context, name string) error {
	return request(ctx, "mkdir", name, func(path string) error {
		if path == "/" { // which the server refuses to make
			_, err := v.rest.Meta(ctx, v.name, path)
			return err
		}
		return v.rest.Batch(ctx, v.name, api.BatchOp{Op: "mkdir", Path: path, Parents: true})
	})
}

// Remove removes a file, a symbolic link or an empty directory. It goes to the trash, unless its storage policy has none.
func (v *Volume) Remove(ctx context.Context, name string) error {
	return request(ctx, "remove", name, func(path string) error {
		return v.rest.Batch(ctx, v.name, api.BatchOp{Op: "remove", Path: path}) // which, unlike DELETE, is never done twice
	})
}

// RemoveAll is like Remove, but also removes everything in a directory. It is not atomic: it may also remove what
// others put at the name before it returns. It refuses the root. Unlike [os.RemoveAll], it fails with
// [io/fs.ErrNotExist] if there is nothing to remove.
func (v *Volume) RemoveAll(ctx context.Context, name string) error {
	return request(ctx, "remove", name, func(path string) error { return v.rest.Remove(ctx, v.name, path, true) })
}

// Rename moves a file or directory atomically. As rename(2) does, it replaces a file or an empty directory at the new name.
func (v *Volume) Rename(ctx context.Context, from, to string) error {
	if err := cmp.Or(checkName(from), checkName(to)); err != nil {
		return pathError("rename", from, err)
	}
	err := v.rest.Batch(ctx, v.name, api.BatchOp{Op: "rename", Path: absolute(from), To: absolute(to)})
	return pathError("rename", from, classify(ctx, err))
}

// Copy copies a file or a tree as it is at one moment, to a name that does not exist yet. The copy shares its stored
// content with the original, so no data is transferred. It needs the rights of an administrator.
func (v *Volume) Copy(ctx context.Context, from, to string) error {
	if err := cmp.Or(checkName(from), checkName(to)); err != nil {
		return pathError("copy", from, err)
	}
	_, err := v.rest.Clone(ctx, api.Clone{Volume: v.name, From: absolute(from), To: absolute(to)}, nil)
	return pathError("copy", from, classify(ctx, err))
}
