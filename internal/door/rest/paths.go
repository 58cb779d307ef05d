package rest

import (
	"context"
	"reflect"
	"regexp"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// inVolume is an error of a request whose body names a volume.
type inVolume struct {
	volume string
	err    error
}

func (e *inVolume) Error() string { return e.err.Error() }
func (e *inVolume) Unwrap() error { return e.err }

// ofVolume notes which volume a request was about, as far as it names one.
func ofVolume(req any, err error) error {
	v := reflect.ValueOf(req)
	if err == nil || v.Kind() != reflect.Struct {
		return err
	}
	if f := v.FieldByName("Volume"); f.IsValid() && f.Kind() == reflect.String {
		return &inVolume{f.String(), err}
	}
	return err
}

// inodes is how the layers below name a file that they know by number only.
var inodes = regexp.MustCompile(`\b(?:inode|directory) (\d+)\b`)

// withPaths is an error whose message names files by their paths, as far as they have
// one, and not by numbers. What stands in quotes is somebody's name for something.
func withPaths(ctx context.Context, fs vfs.FS, err error) error {
	if err == nil || !inodes.MatchString(err.Error()) {
		return err
	}
	parts := strings.Split(err.Error(), `"`)
	for i := 0; i < len(parts); i += 2 {
		parts[i] = inodes.ReplaceAllStringFunc(parts[i], func(found string) string {
			n, perr := strconv.ParseUint(inodes.FindStringSubmatch(found)[1], 10, 64)
			if perr != nil {
				return found
			}
			p, perr := vfs.PathOf(ctx, fs, fsapi.Ino(n))
			if perr != nil {
				return found
			}
			return p
		})
	}
	return fsapi.InField(fsapi.FieldOf(err), &fsapi.Error{Kind: fsapi.KindOf(err), Msg: strings.Join(parts, `"`)})
}
