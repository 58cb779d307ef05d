package recovery

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/sealed"
	"github.com/strakefs/strake/internal/store/datadir"
)

// LoadRequest holds the arguments of MetaLoad. The fields are as in RestoreRequest.
type LoadRequest struct {
	DryRun     bool
	ServerGone bool
	Ask        func() ([]byte, error)
	Vet        Vet
}

// MetaLoad loads a dump into a data directory or shared engine. It returns fsapi.Exist if that has metadata.
// An encrypted dump includes the keyring; for a plain one the keyring must be in the data directory. If newer
// metadata is found, the load is a rollback, and the result says what it has cost.
func MetaLoad(ctx context.Context, cfg config.Config, in io.Reader, req LoadRequest) (RestoreResult, error) {
	r, err := newRebuild(datadir.Machine{}, cfg, req.Ask, func(api.FsckEvent) error { return nil })
	if err != nil {
		return RestoreResult{}, err
	}
	r.serverGone = req.ServerGone
	return r.load(ctx, in, req)
}

// load implements MetaLoad.
func (r *rebuild) load(ctx context.Context, in io.Reader, req LoadRequest) (out RestoreResult, err error) {
	defer func() { err = errors.Join(err, r.CloseLayers()) }()
	buf := bufio.NewReaderSize(in, 1<<16)
	head, err := buf.Peek(len(sealed.Magic))
	if err != nil && !errors.Is(err, io.EOF) {
		return out, fsapi.Wrap(fsapi.KindOf(err), err, "read the dump")
	}
	if req.DryRun {
		r.beginDryRun()
	}
	if err := r.lockDir(); err != nil {
		return out, err
	}
	if err := r.refuseMeta(); err != nil {
		return out, err
	}
	lines := io.Reader(buf)
	if string(head) == sealed.Magic {
		lines, err = r.unseal(ctx, buf, req.DryRun)
	} else {
		err = r.requireKeyring(ctx)
	}
	if err != nil {
		return out, err
	}
	if r.vacant {
		if err := r.useScratchDir(); err != nil {
			return out, err
		}
	}
	carried := false
	return r.replace(ctx, procedure{
		load: func(ctx context.Context, s *staged) error { return meta.Load(ctx, s.engine, lines) },
		adjust: func(ctx context.Context, s *staged) error {
			err := r.adjustLoaded(ctx, s, req)
			carried = s.carried
			return err
		},
		dryRun:  req.DryRun,
		consent: consent{retained: true},
		install: func(ctx context.Context) error {
			switch {
			case carried, r.origin.keyring != nil: // those locations may need the keys of the later metadata
				return r.saveKeyring(ctx)
			case r.keyCopy != nil:
				return r.putKeyring(r.keyCopy)
			}
			return nil
		},
	})
}

// adjustLoaded implements procedure.adjust for a dump.
func (r *rebuild) adjustLoaded(ctx context.Context, s *staged, req LoadRequest) error {
	if req.DryRun {
		r.noteRefusal(ctx, &s.Plan)
	}
	if err := r.compareDump(ctx, s); err != nil {
		return err
	}
	if req.Vet != nil && r.Config.Group == 0 && r.Keys != nil {
		if err := req.Vet(ctx, s.meta, r.Keys.StoreKey()); err != nil {
			return err
		}
	}
	if r.visible == nil {
		s.Warnings = append(s.Warnings, "the content of the files was not checked: run 'strake fsck' after the load")
		return nil
	}
	if err := r.surveyContent(ctx, s, r.visible.drives()); err != nil { // damage must not prevent the load
		s.Warnings = append(s.Warnings, "the list of files without content is incomplete: "+err.Error())
	}
	return ctx.Err()
}

// compareDump makes a rollback of the load if the drives or the dump's origin have later metadata.
func (r *rebuild) compareDump(ctx context.Context, s *staged) error {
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
	if err := s.noteMissing(ctx, r.visible); err != nil {
		return err
	}
	switch {
	case newer:
	case r.origin.url != "":
		return r.abandon(ctx, s, nil)
	case len(s.Missing) > 0: // they may have later metadata
		s.Warnings = append(s.Warnings, "these drives cannot be read from here, and may have later changes: "+strings.Join(s.Missing, ", ")+
			". If you revoked anybody's access after the dump, do so again")
		err := r.abandon(ctx, s, r.visible.drives())
		if s.undo != nil { // a dump has no date, and an undo must not lead to the older log of the other drives
			s.undo.AsOf = r.newestHead(ctx, r.visible.drives()).Stamp.Time().UTC()
		}
		return err
	default:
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
	if r.Keys == nil {
		r.PasswordPrompt = nil // a plain dump loads without the password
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

// unseal decrypts a dump. Unless dryRun is set, it adds the dump's keys to the keyring of the data directory. If that has
// none, or is only a cache, it opens the dump's keyring in memory.
func (r *rebuild) unseal(ctx context.Context, in io.Reader, dryRun bool) (io.Reader, error) {
	dump, err := sealed.Open(in)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.KindOf(err), err, "read the dump")
	}
	made, err := r.Dir.Exists(r.FS)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "look into data directory "+r.Dir.Path)
	}
	if !made || r.Config.Engine.Shared() {
		r.keyCopy = dump.Keyring()
		if r.Keys, err = datadir.UnlockCopy(ctx, &r.Node, r.keyCopy); err != nil {
			return nil, err
		}
		r.OnClose(r.Keys.Close)
	} else if err := r.openKeyring(ctx); err != nil {
		return nil, err
	}
	dump.Unlock(r.Keys.StoreKey())
	if dryRun {
		return dump, nil
	}
	if err := datadir.MergeKeyring(ctx, &r.Node, dump.Keyring(), datadir.RestoredMetadata); err != nil {
		return nil, fsapi.Errorf(fsapi.KindOf(err),
			"cannot merge the keyring of the dump with %s: load the dump into an empty data directory, with its own password (%w)",
			r.Dir.Keyring(), err)
	}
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
