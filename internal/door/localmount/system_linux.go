package localmount

import (
	"github.com/strakefs/strake/internal/door/fuse"
	"github.com/strakefs/strake/internal/vfs/remote"
)

func mount(o *Options) (Server, error) {
	s, err := fuse.Mount(o.Options)
	if err != nil {
		return nil, err
	}
	return s, nil
}

func prepare(dir string) error { return fuse.Prepare(dir) }

// Suit sets the options of a session that depend on how it is mounted.
func Suit(r *remote.Options, o *Options) {
	r.QuietDoor, r.SelectiveNotices, r.DirLeases = "fuse", true, !o.NoDirLeases
	r.IsExiting, r.DependsOnLock = fuse.Dying, fuse.Descends
}
