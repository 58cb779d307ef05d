package chaos

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/workload"
)

// found has the files of a volume or a snapshot, by path.
type found map[string]foundFile

type foundFile struct {
	data []byte // nil after an error
	err  error
}

// readTimeout ends the wait for a drive that will never return (D28). Reads take no simulated time.
const readTimeout = 100 * time.Millisecond

func readVolume(ctx context.Context, fs *local.FS) found { return readTree(ctx, fs, "/") }

// readTree reads all files below a directory. An error of a directory is recorded like that of a file.
func readTree(ctx context.Context, fs *local.FS, top string) found {
	all := found{}
	var walk func(name string)
	walk = func(name string) {
		ctx, cancel := context.WithTimeout(ctx, readTimeout)
		defer cancel()
		a, err := vfs.Walk(ctx, fs, fsapi.Root, path.Join(top, name), false)
		var entries []string
		var data []byte
		switch {
		case err != nil:
		case a.Type == fsapi.TypeDirectory:
			entries, err = listNames(ctx, fs, a.Ino)
		default:
			data, err = workload.ReadAll(ctx, fs, a.Ino)
		}
		if err != nil {
			all[name] = foundFile{err: err}
		} else if data != nil {
			all[name] = foundFile{data: data}
		}
		for _, e := range entries {
			walk(path.Join(name, e))
		}
	}
	walk("")
	return all
}

// listNames lists a directory, which may be in a snapshot.
func listNames(ctx context.Context, fs *local.FS, dir fsapi.Ino) (names []string, err error) {
	d, err := fs.OpenDir(ctx, fsapi.Root, dir)
	if err != nil {
		return nil, err
	}
	err = d.Read(ctx, 0, false, func(e fsapi.Dirent) bool {
		if e.Name != "." && e.Name != ".." {
			names = append(names, e.Name)
		}
		return true
	})
	return names, errors.Join(err, d.Close())
}

// expectation is what a recovery must deliver, beyond files that are not wrong.
type expectation struct {
	promise
	readable bool // every file that is there can be read
	together bool // the files are those of one moment
}

// endOfTime is later than any run.
func endOfTime() time.Time { return time.Date(3000, 1, 1, 0, 0, 0, 0, time.UTC) }

// laterFiles begins the directories in which a recovery puts whole files that are newer than the state that it has restored.
const laterFiles = "lost+found/after-"

func (f found) check(p past, want expectation) error {
	var errs []error
	inPlace := map[string]content{}
	for _, name := range slices.Sorted(maps.Keys(f)) {
		file := f[name]
		switch later, isLater := strings.CutPrefix(name, laterFiles); {
		case !isLater && strings.HasPrefix(name, "lost+found/"): // pieces without a name
		case file.err != nil:
			if want.readable || isLater || want.oldest(p[name]) > 0 {
				errs = append(errs, fmt.Errorf("%s cannot be read: %w", name, file.err))
			}
		case isLater:
			_, was, _ := strings.Cut(later, "/")
			if err := p.checkFile(was, contentOf(file.data), promise{}); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", name, err))
			}
		default:
			inPlace[name] = contentOf(file.data)
			errs = append(errs, p.checkFile(name, inPlace[name], want.promise))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p)) {
		if _, there := f[name]; !there {
			errs = append(errs, p.checkFile(name, content{}, want.promise))
		}
	}
	if errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil }); len(errs) > 0 {
		return fmt.Errorf("%d files are wrong: %w", len(errs), errors.Join(errs[:min(len(errs), 4)]...))
	}
	if want.together {
		return p.checkTogether(inPlace)
	}
	return nil
}
