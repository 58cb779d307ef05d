package recovery

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/kit"
)

// A store in a bucket or in TiKV has copies of its metadata on its other drives. They lag by some seconds, so the engine comes first.
// This file decides when a kit recovery or a Source takes the copies instead. Neither then changes the engine.

// outsideEngine returns the drives that were found outside the bucket of the engine at url.
func (f *finder) outsideEngine(url string) (list []drive.Drive) {
	for _, s := range f.found {
		if !drives.InEngineBucket(url, s.where) {
			list = append(list, s.drive)
		}
	}
	return list
}

// newestCopy returns the stamp of the newest metadata on any of the drives that can be read; 0 if there is none.
func newestCopy(ctx context.Context, from []drive.Drive, storeKey []byte) (newest clock.Stamp) {
	for _, d := range from {
		if head, err := checkpoint.Head(ctx, d, storeKey); err == nil {
			newest = max(newest, head.Stamp)
		}
	}
	return newest
}

// isLost reports whether an error of a shared engine proves that it is gone or damaged. An outage does not (D28).
func isLost(err error) bool {
	return errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NoDevice) || errors.Is(err, fsapi.Corrupt)
}

// lacksMetadata returns fsapi.Corrupt if a bucket has lost a table, or ends before the last batch of a copy that was looked at
// earlier. Copies get only durable batches, so that also reveals a lost end of the journal, and a bucket that the store has left.
func lacksMetadata(ctx context.Context, b *bucket.Follower, copied clock.Stamp) error {
	if err := b.CheckTables(ctx); err != nil {
		return err
	}
	reached, err := lastStamp(b)
	switch {
	case err != nil || reached >= copied:
		return err
	case b.Loss() != nil:
		return b.Loss().Err
	}
	return fsapi.Errorf(fsapi.Corrupt, "the metadata in the bucket ends at %s, and is older than that on the drives", reached.Time().UTC().Format(time.RFC3339))
}

// chooseMetadata gives up the kit's engine if the user asks for that, or if it has lost metadata that the drives have.
func (k *KitRecovery) chooseMetadata(ctx context.Context) (err error) {
	url := k.kit.Engine.Where
	if url == "" {
		return nil
	}
	if k.req.FromDrives {
		k.leaveEngine("The metadata in " + url + " is not used.")
		return nil
	}
	r := &rebuild{Node: datadir.New(k.cfg, slog.New(slog.DiscardHandler)), checking: true}
	defer func() { err = errors.Join(err, r.CloseLayers()) }()
	copied := k.copiedUpTo(ctx, r)
	if copied == 0 {
		return nil
	}
	data, err := r.sharedKeyring(ctx)
	if err != nil && !isLost(err) {
		return fsapi.Errorf(fsapi.KindOf(err), "%w. If it is gone for good, add --from-drives: the drives have the metadata as of %s",
			err, copied.Time().UTC().Format(time.RFC3339))
	}
	if err == nil && k.cfg.Engine.Bucket() && k.parseKeyring(ctx, r, data) == nil { // the copies must not let a revoked kit in
		err = r.checkBucket(ctx, copied)
	}
	if isLost(err) {
		k.req.Notify(problem.OneLine(err))
		k.leaveEngine("The metadata in " + url + " is gone or incomplete.")
	}
	return nil // the recovery meets any other error again, and knows which ones matter
}

// copiedUpTo returns the stamp of the newest metadata on the drives; 0 if the kit opens none.
func (k *KitRecovery) copiedUpTo(ctx context.Context, r *rebuild) clock.Stamp {
	from := k.finder.outsideEngine(k.kit.Engine.Where)
	data, err := newestKeyring(ctx, from)
	if err != nil || k.parseKeyring(ctx, r, data) != nil {
		return 0
	}
	k.master = nil // it would open the engine's keyring even if that has revoked the kit
	return newestCopy(ctx, from, r.Keys.StoreKey())
}

// checkBucket is lacksMetadata for the configured bucket. It also returns the errors of opening it.
func (r *rebuild) checkBucket(ctx context.Context, copied clock.Stamp) error {
	cache, err := r.scratch("present")
	if err != nil {
		return err
	}
	b, err := readBucket(ctx, &r.Node, cache, r.Config.Engine.URL, nil)
	if err != nil {
		return err
	}
	defer func() { _ = b.Close() }() // it was only read
	return lacksMetadata(ctx, b.Follower, copied)
}

// leaveEngine makes this the recovery of a store that keeps its metadata in the data directory. why is a sentence.
func (k *KitRecovery) leaveEngine(why string) {
	k.kit.Engine, k.cfg.Engine = kit.Place{}, config.Default().Engine
	k.leftEngine = why + " The recovery takes the copy on the drives, which may lack the last changes, and keeps the metadata in " +
		k.cfg.Data.Dir + ": start the server without --bucket, --tikv and [engine]."
}

// leaveDamagedBucket reports whether the loaded bucket has lost metadata that the drives have. The next load then reads theirs.
func (s *Source) leaveDamagedBucket(ctx context.Context) bool {
	if !s.inBucket() {
		return false
	}
	copied := newestCopy(ctx, s.finder.outsideEngine(s.engine.Where), s.Keys.StoreKey())
	if copied == 0 {
		return false
	}
	if s.Truncated == "" && s.follower.CatchUp(ctx) != nil { // a running server may have gone on since the bucket was loaded
		return false
	}
	if err := lacksMetadata(ctx, s.follower, copied); isLost(err) {
		s.engineErr = err
	}
	return !s.inBucket()
}
