package chaos

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	objmem "github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/recovery"
	"github.com/strakefs/strake/test/teststore"
)

// This file has the operator's mistakes with a store whose metadata is in a bucket.

// objects are copies of a bucket's objects, by key.
type objects map[string][]byte

func readObjects(ctx context.Context, b *objmem.Bucket) (objects, error) {
	all := objects{}
	return all, walkBucket(ctx, b, func(key string) (err error) {
		all[key], err = readObject(ctx, b, key)
		return err
	})
}

func (o objects) writeTo(ctx context.Context, b *objmem.Bucket) error {
	for _, key := range slices.Sorted(maps.Keys(o)) {
		if _, err := b.Put(ctx, key, section(o[key]), provider.PutOptions{}); err != nil {
			return err
		}
	}
	return nil
}

// image copies all parts of the bucket, by name. No request may arrive meanwhile.
func (b *metaBucket) image(ctx context.Context) (image map[string]objects, err error) {
	image = map[string]objects{}
	for name, part := range b.parts {
		if image[name], err = readObjects(ctx, part); err != nil {
			return nil, err
		}
	}
	return image, nil
}

// loseDataDir kills the server just after the named file was written, and deletes its data directory. That is only a
// cache, so nothing may be lost.
func (s *sim) loseDataDir() error {
	if err := inOrder(s.beginRewind, s.writeFile); err != nil {
		return err
	}
	s.armKill(1)()
	return inOrder(s.removeDataDir, s.start, s.checkFiles)
}

// restoreBucket puts back the bucket with the metadata and the keyring as it was at a mark. The drives and the data
// directory stay as they are. With kind=take-over, the operator then takes over the drives that the server refuses.
func (s *sim) restoreBucket() error {
	m, ok := s.operator.marks[s.args["name"]]
	if !ok {
		return nil
	}
	if err := inOrder(s.beginRewind, s.stop); err != nil {
		return err
	}
	for name, part := range s.metaBucket.parts {
		if err := walkBucket(s.ctx, part, func(key string) error { return part.Delete(s.ctx, []string{key}) }); err != nil {
			return err
		}
		if err := m.bucket[name].writeTo(s.ctx, part); err != nil {
			return err
		}
	}
	s.operator.awayObjects = nil // their numbers will be used again
	if err := s.startOnImage(m); err != nil || s.args["kind"] != "take-over" {
		return err
	}
	return inOrder(s.takeOverAll, s.checkFiles)
}

// acceptLoss takes away the journal object with which the named file begins, after a further file was written. Instead of
// putting it back, the operator runs 'strake fsck --accept-loss'.
func (s *sim) acceptLoss() error {
	if err := s.beginRewind(); err != nil || s.lacksDrive() {
		return err
	}
	beforeGap := s.placedFiles()
	away, err := s.makeJournalGap()
	if err != nil {
		return err
	}
	switch s.store, err = teststore.Open(s.ctx, s.launch()); {
	case err == nil:
		s.logf("a checkpoint has made the object unnecessary")
		return inOrder(s.awaitIdle, s.checkFiles)
	case !errors.Is(err, fsapi.Corrupt):
		return fmt.Errorf("start with a gap in the journal: %w", err)
	}
	o := s.launch()
	plan, err := recovery.AcceptLoss(s.ctx, teststore.Opener(o), o.Config, recovery.AcceptLossRequest{Machine: o.Machine, DryRun: true}, s.logEvent)
	if err != nil {
		return err
	}
	err = s.runTool(func(o store.Options) error {
		_, err := recovery.AcceptLoss(s.ctx, teststore.Opener(o), o.Config, recovery.AcceptLossRequest{Machine: o.Machine}, s.logEvent)
		return err
	})
	if err != nil {
		return err
	}
	if plan.Gap == "" { // nothing was restored, so an undo still takes back the restore before
		s.logf("the tables have all batches of the object")
		return inOrder(s.start, s.checkFiles)
	}
	s.giveUpUndo()
	s.operator.undoRestores, s.operator.awayObjects = s.placedContent(), away
	return s.endRewind(beforeGap)
}

// makeJournalGap writes two files, kills the server, and removes both copies of the first new journal object.
func (s *sim) makeJournalGap() (removed objects, err error) {
	b := s.metaBucket.parts[datadir.BucketMeta]
	if err := inOrder(s.syncfs, s.checkpoint); err != nil {
		return nil, err
	}
	before, err := readObjects(s.ctx, b)
	if err != nil {
		return nil, err
	}
	writeLater := func() error { return s.writeNamed(s.args["file"] + ".later") }
	if err := inOrder(s.writeFile, writeLater, s.noteFilesInMetadata); err != nil {
		return nil, err
	}
	s.armKill(1)()
	after, err := readObjects(s.ctx, b)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(after, func(key string, _ []byte) bool { return before[key] != nil || !strings.HasPrefix(key, "journal/") })
	if len(after) < 2 { // a checkpoint has removed them, and the loss of the newest object cannot be noticed
		return nil, nil
	}
	key := slices.Min(slices.Collect(maps.Keys(after)))
	s.logf("%s is taken away", key)
	return objects{key: after[key]}, b.Delete(s.ctx, []string{key, twin.Key(key)})
}

// returnObjects puts back what acceptLoss has taken away. That alone must change nothing, not even at the next start.
func (s *sim) returnObjects() error {
	away := s.operator.awayObjects
	if away == nil {
		return nil
	}
	s.operator.awayObjects = nil
	if err := away.writeTo(s.ctx, s.metaBucket.parts[datadir.BucketMeta]); err != nil {
		return err
	}
	return s.restart()
}
