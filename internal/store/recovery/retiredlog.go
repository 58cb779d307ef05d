package recovery

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/readonly"
)

// RetiredLog is the Raft log that a voter has set aside when it changed to another history.
type RetiredLog interface {
	// Export is raft.Export of the log.
	Export(base func(kv.StoreReader) error, apply func(kv.Batch) error) (kv.Position, error)
	// Keyring returns the wrapped keyring in the exported metadata. The file beside the log may be older.
	Keyring(ctx context.Context, m *meta.Store) ([]byte, error)
}

// BackUpRetired writes the metadata of log, which is in dir, to a new backup place, so that MetaRestore can bring it
// back (D32). It returns the time of its last change. It needs space for a copy in dir, and the node's server may run.
// The error is fsapi.NotExist if dir has no log, and fsapi.Exist if the place has a backup.
func BackUpRetired(ctx context.Context, cfg config.Config, dir datadir.Layout, log RetiredLog, to string) (last time.Time, err error) {
	r, err := newRebuild(datadir.Machine{}, cfg, nil, nil)
	if err != nil {
		return last, err
	}
	defer func() { err = errors.Join(err, r.CloseLayers()) }()
	if !osfs.MayExist(r.FS, dir.Raft()) {
		return last, fsapi.Errorf(fsapi.NotExist, "%s has no Raft log: give the directory before/ in the data directory of a former voter", dir.Path)
	}
	scratch := &readonly.Scratch{FS: r.FS, Dir: dir.VoterMeta(), User: "the backup", Log: r.Log}
	e, err := scratch.Empty()
	if err != nil {
		return last, err
	}
	r.OnClose(scratch.Close)
	end, err := log.Export(func(tables kv.StoreReader) error { return copyKeys(ctx, tables, e) }, replayInto(ctx, e))
	if err != nil {
		return last, err
	}
	m, err := meta.Open(ctx, e, meta.Options{})
	if err != nil {
		return last, err
	}
	wrapped, err := log.Keyring(ctx, m)
	if err != nil {
		return last, err
	}
	if err := r.unlockRetired(ctx, dir, wrapped); err != nil {
		return last, err
	}
	return end.Stamp.Time().UTC(), r.backUp(ctx, e, to)
}

// unlockRetired sets r.Keys, with the password that was set aside in dir or with the node's present one.
func (r *rebuild) unlockRetired(ctx context.Context, dir datadir.Layout, wrapped []byte) (err error) {
	if group := r.Config.Group; group != 0 { // the keyring of group 0 opens it
		dir = datadir.Layout{Path: filepath.Join(r.Dir.First().Path, filepath.Base(dir.Path))}.Group(group)
	}
	for _, path := range []string{dir.Path, r.Dir.Path} {
		cfg := r.Config
		cfg.Data.Dir = path
		if r.Keys, err = datadir.UnlockCopy(ctx, new(datadir.New(cfg, r.Log)), wrapped); err == nil {
			r.OnClose(r.Keys.Close)
			break
		}
	}
	return err
}

// backUp writes e to a backup place that has no backup yet.
func (r *rebuild) backUp(ctx context.Context, e kv.Engine, to string) error {
	d, err := backup.OpenPlace(ctx, &r.Node, to, r.Owner())
	if err != nil {
		return err
	}
	r.OnClose(d.Close)
	head, err := checkpoint.Head(ctx, d, r.Keys.StoreKey())
	if err != nil {
		return err
	}
	if head.Stamp != 0 {
		return fsapi.Errorf(fsapi.Exist, "%s has a backup already: give an empty directory", to)
	}
	shipper, err := checkpoint.New(checkpoint.Options{
		Engine: e, Drives: func() []drive.Drive { return []drive.Drive{d} }, StoreKey: r.Keys.StoreKey(), Keyring: r.Keys.Bytes,
		IsCounter: meta.IsCounter, Log: r.Log,
	})
	if err != nil {
		return err
	}
	defer shipper.Close()
	return shipper.Backup(ctx)
}
