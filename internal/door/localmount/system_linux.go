package localmount

import (
	"context"
	"log/slog"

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

func hookSync(barrier func(context.Context) error, log *slog.Logger) {
	if err := fuse.HookSync(barrier, log); err != nil {
		log.Debug("plain sync may not wait for the mounts: use 'sync DIR' or 'strake flush'", "why", err)
	}
}

// Suit sets the options of a session that depend on how it is mounted.
func Suit(r *remote.Options, o *Options) {
	r.QuietDoor, r.SelectiveNotices, r.DirLeases = "fuse", true, !o.NoDirLeases
	r.IsExiting, r.DependsOnLock = fuse.Dying, fuse.Descends
}
