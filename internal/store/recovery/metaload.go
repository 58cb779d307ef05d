package recovery

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/sealed"
	"github.com/strakefs/strake/internal/store/datadir"
)

// MetaLoad loads a dump into a data directory or shared engine. It returns fsapi.Exist if that has metadata.
// An encrypted dump includes the keyring; for a plain one the keyring must be in the data directory. ask is as
// RebuildRequest.Ask. If newer metadata is found, the load is a rollback, and the result says what it has cost.
// serverGone is as in RestoreRequest.
func MetaLoad(ctx context.Context, cfg config.Config, in io.Reader, ask func() ([]byte, error), serverGone bool) (RestoreResult, error) {
	r, err := newRebuild(datadir.Machine{}, cfg, ask, func(api.FsckEvent) error { return nil })
	if err != nil {
		return RestoreResult{}, err
	}
	r.serverGone = serverGone
	return r.load(ctx, in)
}

// load implements MetaLoad.
func (r *rebuild) load(ctx context.Context, in io.Reader) (out RestoreResult, err error) {
	defer func() { err = errors.Join(err, r.CloseLayers()) }()
	buf := bufio.NewReaderSize(in, 1<<16)
	head, err := buf.Peek(len(sealed.Magic))
	if err != nil && !errors.Is(err, io.EOF) {
		return out, fsapi.Wrap(fsapi.KindOf(err), err, "read the dump")
	}
	lock, err := r.Dir.Take(r.FS)
	if err != nil {
		return out, err
	}
	r.OnClose(lock.Close)
	if err := r.refuseMeta(); err != nil {
		return out, err
	}
	lines := io.Reader(buf)
	if string(head) == sealed.Magic {
		lines, err = r.unseal(ctx, buf)
	} else {
		err = r.requireKeyring(ctx)
	}
	if err != nil {
		return out, err
	}
	return r.replace(ctx, procedure{
		load:    func(ctx context.Context, s *staged) error { return meta.Load(ctx, s.engine, lines) },
		adjust:  r.adjustLoaded,
		consent: consent{retained: true},
		install: func(ctx context.Context) error {
			if !r.undoable && r.origin.keyring == nil { // nothing was taken from the drives
				return nil
			}
			return r.saveKeyring(ctx)
		},
	})
}

// adjustLoaded implements procedure.adjust for a dump. If the drives or its origin have later metadata, loading it is a rollback.
func (r *rebuild) adjustLoaded(ctx context.Context, s *staged) error {
	if r.Config.Engine.TiKV() {
		return nil
	}
	newer, err := r.findNewerThanDump(ctx, s)
	if ctx.Err() != nil || errors.Is(err, fsapi.NoSpace) {
		return cmp.Or(ctx.Err(), err)
	}
	if err != nil { // the usual reason for a load
		s.noteUncompared(err)
		return nil
	}
	if !newer && r.origin.url != "" {
		return r.abandon(ctx, s, nil)
	}
	if !newer {
		return nil
	}
	if err := r.carry(ctx, s, carrying{selected: isCarried, locations: true}); err != nil {
		return err
	}
	if err := r.compare(ctx, s, r.present, nil); err != nil {
		return err
	}
	dropped := s.Dropped.Count + s.DroppedSnapshots.Count + s.DroppedVolumes.Count + s.DroppedEmpty.Count + s.DroppedTrash.Count
	if onlyMoves := r.origin.keyring != nil && dropped == 0; onlyMoves {
		return nil
	}
	return r.abandon(ctx, s, r.visible.drives())
}

// findNewerThanDump reports whether it has set r.present to a later state than s.
func (r *rebuild) findNewerThanDump(ctx context.Context, s *staged) (bool, error) {
	r.PasswordPrompt = nil // a plain dump loads without the password
	if r.Keys == nil {
		if err := r.openKeyring(ctx); err != nil {
			return false, err
		}
	}
	r.finder = newFinder(r.FS)
	r.finder.setStore(datadir.StoreID(r.Keys.StoreKey()))
	if err := r.lookAround(ctx, s.meta); err != nil {
		return false, err
	}
	if err := r.openPresent(ctx, 0); err != nil {
		return false, err
	}
	if err := r.openOrigin(ctx, s); err != nil || r.present == nil {
		return false, err
	}
	if r.origin.keyring != nil {
		return true, nil
	}
	// A dump has no date. It is older if it lacks a generation of a drive, and the other metadata lacks none.
	ledger, err := rollback.OpenLedger(ctx, s.meta)
	if err != nil {
		return false, err
	}
	if current, err := (&state{ledger: ledger}).succeeds(ctx, r.present.meta); err != nil || current {
		return false, err
	}
	return r.present.succeeds(ctx, s.meta)
}

// unseal decrypts a dump. If the data directory has no keyring, or is only a cache, it first gets the keyring
// of the dump.
func (r *rebuild) unseal(ctx context.Context, in io.Reader) (io.Reader, error) {
	dump, err := sealed.Open(in)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.KindOf(err), err, "read the dump")
	}
	made, err := r.Dir.Exists(r.FS)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "look into data directory "+r.Dir.Path)
	}
	if !made || r.Config.Engine.Shared() {
		if err := r.putKeyring(dump.Keyring()); err != nil {
			return nil, err
		}
	}
	if err := r.openKeyring(ctx); err != nil {
		return nil, err
	}
	if err := datadir.MergeKeyring(ctx, &r.Node, dump.Keyring(), datadir.RestoredMetadata); err != nil {
		return nil, fsapi.Errorf(fsapi.KindOf(err),
			"cannot merge the keyring of the dump with %s: load the dump into an empty data directory, with its own password (%w)",
			r.Dir.Keyring(), err)
	}
	dump.Unlock(r.Keys.StoreKey())
	return dump, nil
}

// requireKeyring refuses a plain dump if there is no keyring to read its files with. It opens the keyring if
// the target needs it.
func (r *rebuild) requireKeyring(ctx context.Context) error {
	made, err := r.Dir.Exists(r.FS)
	switch {
	case err != nil:
		return fsapi.Wrap(fsapi.IO, err, "look into data directory "+r.Dir.Path)
	case !made:
		return fsapi.Errorf(fsapi.NotExist, "%s has no keyring, which is needed to read the loaded files: "+
			"copy the store's keyring there first (drives have it as meta/keyring), or load an encrypted dump, which includes it",
			r.Dir.Path)
	case r.Config.Engine.Shared():
		return r.openKeyring(ctx)
	}
	return nil
}
