package backup

import (
	"context"
	"errors"
	"io"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/sealed"
	"github.com/strakefs/strake/internal/store/drives"
)

// Take backs all metadata up to a place now, and verifies it by reading it back. An older backup there is
// updated incrementally. Concurrent calls run one after another.
func (b *Manager) Take(ctx context.Context, req api.MetaBackup, emit func(api.MetaBackupEvent) error) (err error) {
	select {
	case b.taking <- struct{}{}:
		defer func() { <-b.taking }()
	case <-ctx.Done():
		return fsapi.Errorf(fsapi.Interrupted, "wait for another backup: %w", context.Cause(ctx))
	}
	if err := b.o.Sync(ctx); err != nil {
		return err
	}
	d := b.Find(req.To, 0)
	if d == nil {
		var claim *drives.BackupClaim
		if d, claim, err = b.claim(ctx, req.To, true); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, d.Close()) }()
		if err := claim.BeginOnce(ctx, d); err != nil {
			return err
		}
	}
	phase := func(what string) func(int64) error {
		return func(bytes int64) error { return emit(api.MetaBackupEvent{Phase: what, DoneBytes: bytes}) }
	}
	err = drives.Reporting(ctx, phase("write metadata"), func(ctx context.Context, bytes *atomic.Int64) error {
		if kept := b.Find("", d.Info().ID); kept != nil {
			return b.flushTo(ctx, kept)
		}
		if current, err := b.awaitServer(ctx, d); current || err != nil {
			return err
		}
		return b.shipTo(ctx, drives.Metered(d, bytes))
	})
	if err != nil {
		return err
	}
	end := api.MetaBackupEvent{End: true}
	err = drives.Reporting(ctx, phase("read it back"), func(ctx context.Context, bytes *atomic.Int64) (err error) {
		end.Backup, err = b.verifyBackup(ctx, drives.Metered(d, bytes))
		return err
	})
	if err != nil {
		return err
	}
	return emit(end)
}

// flushTo flushes the running backups, and returns the error of d only.
func (b *Manager) flushTo(ctx context.Context, d drive.Drive) error {
	err := b.Flush(ctx)
	for _, st := range b.Status().Drives {
		if st.ID != d.Info().ID {
			continue
		}
		if st.Err == nil && !st.Behind {
			return nil
		}
		return fsapi.Errorf(fsapi.KindOf(errors.Join(st.Err, err)), "backup to %s: %w", st.Name, errors.Join(st.Err, err))
	}
	return errors.Join(err, fsapi.Errorf(fsapi.Busy, "the backup to %s has not started yet: try again", d.Info().Where))
}

// shipTo writes a backup to a place that is not configured.
func (b *Manager) shipTo(ctx context.Context, d drive.Drive) error {
	shipper, err := checkpoint.New(b.shipperOptions(func() []drive.Drive { return []drive.Drive{d} }))
	if err != nil {
		return err
	}
	defer shipper.Close()
	return shipper.Backup(ctx)
}

// verifyBackup reads everything that a restore would.
func (b *Manager) verifyBackup(ctx context.Context, d drive.Drive) (out *api.MetaBackedUp, err error) {
	for range verifyAttempts {
		r, rerr := checkpoint.Restore(ctx, []drive.Drive{d}, b.o.Node.Keys.StoreKey(), nil)
		if r.Gap != nil {
			r.Problems = append(r.Problems, r.Gap.String())
		}
		if rerr == nil && len(r.Problems) == 0 {
			return &api.MetaBackedUp{Location: d.Info().Where, AsOf: r.Stamp.Time().UTC(), Seq: uint64(r.Seq)}, nil
		}
		if err = rerr; err == nil {
			err = fsapi.Errorf(fsapi.Corrupt, "the backup in %s failed verification: %v", d.Info().Where, r.Problems)
		}
	}
	return out, err
}

// verifyAttempts is how often a backup is read back. A running one may replace blobs under the reader.
const verifyAttempts = 3

// Dump writes a consistent snapshot of the metadata, including everything written before the call.
func (b *Manager) Dump(ctx context.Context, req api.MetaDump, w io.Writer) error {
	if err := b.o.Sync(ctx); err != nil {
		return err
	}
	if !req.Encrypt {
		return b.o.Meta.Dump(ctx, w)
	}
	s, err := sealed.NewWriter(w, b.o.Node.Keys.StoreKey(), b.o.Node.Keys.Bytes())
	if err != nil {
		return err
	}
	if err := b.o.Meta.Dump(ctx, s); err != nil {
		return err
	}
	return s.Close()
}
