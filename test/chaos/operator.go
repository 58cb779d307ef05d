package chaos

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/recovery"
	"github.com/strakefs/strake/test/teststore"
	"github.com/strakefs/strake/test/workload"
)

// operatorState is what the operator's mistakes have done to the store.
type operatorState struct {
	// rewound says that metadata may have been replaced by an older one. From then on only the named files are modelled.
	rewound  bool
	rewinds  int
	restarts int // that the server has asked for since the last rewind
	marks    map[string]mark
	// displaced has the named files that are not at their paths. checkRecoverable looks for them.
	displaced map[string]bool
	// inMetadata has the named files whose content was partly inline or in the journal when they were last at their paths.
	inMetadata map[string]bool
	// beforeRewind has the named files that were written before the last rewind. An undo must rescue the others.
	beforeRewind map[string][]byte
	// undoRestores has the files that an undo must put back at their paths; nil: it may be refused.
	undoRestores map[string][]byte
	// awayObjects were taken out of the metadata's bucket. An undo may be refused until they return.
	awayObjects objects
}

// mark is a moment to which the operator may go back.
type mark struct {
	time      time.Time
	image     *osfstest.Mem      // of the system disk, taken while the server ran
	bucket    map[string]objects // of the metadata, likewise; nil: there is none
	files     []string           // at their paths
	rewinds   int                // before it
	oldestKey fsapi.KeyVersion
}

// oldestKey returns the volume's oldest data key; 0 if it has none.
func (s *sim) oldestKey() fsapi.KeyVersion {
	if keys := s.store.Keys.Versions(s.store.Volume); len(keys) > 0 {
		return keys[0].Number
	}
	return 0
}

// hasExpired reports whether the drives may have dropped the metadata of a mark: for its age, or with a pruned key.
func (s *sim) hasExpired(m mark) bool {
	return time.Since(m.time) >= s.options.Config.Backup.Keep || s.oldestKey() != m.oldestKey
}

// placedFiles returns the named files that are at their paths.
func (s *sim) placedFiles() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s.files)), func(name string) bool { return s.operator.displaced[name] })
}

// placedContent is placedFiles with their content.
func (s *sim) placedContent() map[string][]byte {
	files := maps.Clone(s.files)
	maps.DeleteFunc(files, func(name string, _ []byte) bool { return s.operator.displaced[name] })
	return files
}

func (s *sim) mark() (err error) {
	if err := s.syncMeta(); err != nil {
		return err
	}
	time.Sleep(time.Second)
	synctest.Wait()
	m := mark{time: time.Now(), image: cloneDisk(s.disks.system), files: s.placedFiles(), rewinds: s.operator.rewinds, oldestKey: s.oldestKey()}
	if s.metaBucket != nil {
		if m.bucket, err = s.metaBucket.image(s.ctx); err != nil {
			return err
		}
	}
	s.operator.marks[s.args["name"]] = m
	time.Sleep(time.Second)
	return s.unexcused(s.store.Backups.Flush(s.ctx))
}

// lacksDrive reports whether a drive is left out, or waits to be taken over.
func (s *sim) lacksDrive() bool {
	return slices.ContainsFunc(s.liveDrives(), func(d *simDrive) bool {
		return !d.responds() || s.store.Drives.Guard.Preserved(d.id) || s.stateOf(d) == drive.Offline || s.stateOf(d) == drive.Retired
	})
}

// beginRewind precedes each mistake. Before the first, the store gets time to repair itself, so that any loss is due
// to the mistakes alone.
func (s *sim) beginRewind() error {
	op := &s.operator
	if !op.rewound {
		if err := inOrder(s.clearAllFaults, s.syncfs, s.repairEverything, s.verify, s.closeFiles); err != nil {
			return err
		}
		op.rewound, op.inMetadata = true, map[string]bool{}
		s.clients, s.snapshots, s.copies = nil, nil, nil
	}
	return s.noteFilesInMetadata()
}

func (s *sim) noteFilesInMetadata() error {
	for _, name := range s.placedFiles() {
		delete(s.operator.inMetadata, name)
		err := s.eachExtent(name, func(seg *fsapi.Segment) {
			if seg == nil {
				s.operator.inMetadata[name] = true
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// giveUpUndo is called when a further restore replaces the one that could be undone. An undo reaches back only one
// restore, so content that only the metadata before that had is no longer promised.
func (s *sim) giveUpUndo() {
	op := &s.operator
	op.undoRestores = nil
	maps.DeleteFunc(s.files, func(name string, _ []byte) bool { return op.displaced[name] && op.inMetadata[name] })
}

// endRewind starts the server on the replaced metadata. The required files must be at their paths, and so must be
// intact any others that appear to be.
func (s *sim) endRewind(required []string) error {
	s.operator.rewinds++
	s.operator.restarts = 0
	s.operator.beforeRewind = maps.Clone(s.files)
	time.Sleep(time.Second) // an undo tells later files by their ctime
	if err := s.start(); err != nil {
		return err
	}
	for name, data := range s.files {
		a, err := s.store.Local.Lookup(s.ctx, fsapi.Root, fsapi.RootIno, name)
		present := err == nil && a.Size == int64(len(data))
		s.operator.displaced[name] = !present && !slices.Contains(required, name)
	}
	return s.checkFiles()
}

// rebuild removes the metadata, and runs 'strake fsck --rebuild' with the drives that respond.
func (s *sim) rebuild() error {
	if err := s.disks.system.RemoveAll(metaDir); err != nil {
		return err
	}
	req := recovery.RebuildRequest{Notify: func(text string) { s.log.Info(text) }}
	for _, d := range s.liveDrives() {
		if d.responds() {
			req.From = append(req.From, d.where)
		}
	}
	return s.runTool(func(o store.Options) error {
		if osfs.Exists(s.disks.system, metaDir) { // the next start must finish what the killed tool has committed
			return nil
		}
		req.Machine = o.Machine
		return recovery.Rebuild(s.ctx, teststore.Opener(o), o.Config, req, s.logEvent)
	})
}

// loseMetadata deletes the metadata after a clean stop. The drives have all of it, so nothing may be lost.
func (s *sim) loseMetadata() error {
	if s.operator.rewound && s.lacksDrive() {
		return nil
	}
	return inOrder(s.clearAllFaults, s.syncfs, s.closeFiles, s.stop, s.rebuild, s.start, s.verify, s.reattachClients)
}

// crashAndLoseMetadata loses the metadata just after the named file was written, before the drives have its name.
func (s *sim) crashAndLoseMetadata() error { return s.crashAndRebuild(nil) }

// recoverWithout is crashAndLoseMetadata with the named drive left out. With kind=newest, that drive alone has the last metadata.
func (s *sim) recoverWithout() error {
	d, err := s.namedDrive()
	if err != nil {
		return err
	}
	return s.crashAndRebuild(d)
}

func (s *sim) crashAndRebuild(without *simDrive) error {
	if err := s.beginRewind(); err != nil || s.lacksDrive() {
		return err
	}
	if err := s.store.Backups.Flush(s.ctx); err != nil {
		return err
	}
	backedUp, late, newest := s.placedFiles(), s.args["file"], s.args["kind"] == "newest"
	for _, d := range s.drives {
		d.dropsBackups.Store(newest && d != without)
	}
	if err := inOrder(s.writeFile, s.noteFilesInMetadata); err != nil {
		return err
	}
	if s.operator.inMetadata[late] { // it is lost with the disk of the metadata
		delete(s.files, late)
	}
	if newest {
		_ = s.store.Backups.Flush(s.ctx) // it fails on all other drives
	}
	s.armKill(1)()
	for _, d := range s.drives {
		d.dropsBackups.Store(false)
	}
	if without != nil {
		without.setFault(offline, nil)
	}
	s.giveUpUndo()
	if err := s.rebuild(); err != nil {
		return err
	}
	return s.endRewind(backedUp)
}

// restoreImage puts back the system disk as it was at a mark, like a snapshot of a virtual machine. The drives stay as they are.
func (s *sim) restoreImage() error {
	m, ok := s.operator.marks[s.args["name"]]
	if !ok {
		return nil
	}
	if err := inOrder(s.beginRewind, s.stop); err != nil {
		return err
	}
	s.disks.system = m.image
	if s.metaBucket != nil { // the disk has only a cache
		return inOrder(s.start, s.checkFiles)
	}
	return s.startOnImage(m)
}

// startOnImage starts the server after an image from a mark has overwritten the metadata.
func (s *sim) startOnImage(m mark) error {
	s.giveUpUndo()
	var required []string
	if m.rewinds == s.operator.rewinds {
		required = m.files
	}
	if err := s.endRewind(required); err != nil {
		return err
	}
	s.giveUpUndo() // the newer metadata is gone
	return nil
}

// rollBack restores the metadata as of a mark.
func (s *sim) rollBack() error {
	m, ok := s.operator.marks[s.args["name"]]
	if !ok {
		return nil
	}
	if err := s.beginRewind(); err != nil {
		return err
	}
	maybeAbandoned := m.rewinds != s.operator.rewinds
	mayRefuse := maybeAbandoned || s.lacksDrive() || s.hasExpired(m)
	refusal, err := s.metaRestore(recovery.RestoreRequest{At: m.time})
	switch {
	case err != nil:
		return err
	case refusal != nil && !mayRefuse:
		return fmt.Errorf("the rollback was refused: %w", refusal)
	case refusal != nil:
		return nil
	}
	s.giveUpUndo()
	s.operator.undoRestores = s.placedContent()
	if maybeAbandoned {
		return s.endRewind(nil)
	}
	return s.endRewind(m.files)
}

// undo takes back the last restore, which may be an undo.
func (s *sim) undo() error {
	if err := s.beginRewind(); err != nil {
		return err
	}
	required := s.operator.undoRestores
	refusal, err := s.metaRestore(recovery.RestoreRequest{Undo: true})
	switch {
	case err != nil:
		return err
	case refusal != nil && required != nil && s.operator.awayObjects == nil:
		return fmt.Errorf("the undo was refused: %w", refusal)
	case refusal != nil:
		return nil
	}
	s.operator.undoRestores = s.placedContent()
	written := slices.DeleteFunc(s.placedFiles(), func(name string) bool { return s.operator.beforeRewind[name] != nil })
	// The undo also brings back the files that were deleted since the restore. Later restores need not keep those.
	undeleted := maps.Clone(s.files)
	maps.Copy(s.files, required)
	err = s.endRewind(slices.Collect(maps.Keys(required)))
	s.files = undeleted
	if err != nil {
		return err
	}
	return s.checkRescued(written)
}

// checkRescued checks that the last undo has copied those of the named files to lost+found that it has displaced.
func (s *sim) checkRescued(names []string) error {
	for _, name := range names {
		if !s.operator.displaced[name] {
			continue
		}
		dir, err := s.lastRescueDir()
		if err == nil {
			err = s.checkContent(path.Join(dir, name), s.files[name])
		}
		if err != nil {
			return fmt.Errorf("the undo has not rescued %s: %w", name, err)
		}
	}
	return nil
}

func (s *sim) lastRescueDir() (string, error) {
	ino, err := s.lookup("lost+found")
	if err != nil {
		return "", err
	}
	entries, err := workload.List(s.ctx, s.store.Local, ino)
	last := "before-undo-" // a timestamp follows
	for _, e := range entries {
		if strings.HasPrefix(e.Name, "before-undo-") {
			last = max(last, e.Name)
		}
	}
	return path.Join("lost+found", last), err
}

// returnDrives connects the drives that a recovery has left out.
func (s *sim) returnDrives() error {
	if err := s.clearAllFaults(); err != nil {
		return err
	}
	s.upkeepFor(5 * time.Minute)
	return inOrder(s.awaitIdle, s.checkFiles)
}

// takeOverDrive runs 'strake drive set --take-over' without saving the drive's other history first.
func (s *sim) takeOverDrive() error {
	d, err := s.namedDrive()
	if err != nil {
		return err
	}
	return s.takeOver(d)
}

func (s *sim) takeOver(d *simDrive) (err error) {
	if d.fault() != healthy {
		return nil
	}
	recorded := s.store.Drives.Recorded(d.id)
	if !recorded { // it was added after the metadata that the store has now
		_, err = s.store.DriveManager.Add(s.ctx, api.DriveAdd{Name: d.name, Path: d.where, Tier: d.tier(), TakeOver: true})
	}
	if err == nil && (recorded || s.store.Drives.Guard.Preserved(d.id)) { // adding a drive does not give up its other history
		err = s.store.DriveManager.Change(s.ctx, d.id, api.DriveSet{TakeOver: true})
	}
	if err := s.unexcused(err); err != nil {
		return err
	}
	return s.awaitIdle()
}

// overrideHold takes the drives over for a server that has found them newer than its metadata.
func (s *sim) overrideHold() error {
	guard := s.store.Drives.Guard
	s.logf("the operator overrides the hold")
	if err := guard.SetHeld(s.ctx, guard.Hold().Drives[0].ID, api.DriveSet{TakeOver: true}); err != nil {
		return err
	}
	if err := inOrder(s.stop, s.open); err != nil {
		return err
	}
	if hold := s.store.Drives.Guard.Hold(); hold != nil {
		return fmt.Errorf("the server is still read-only after --take-over: %s", hold.Cause())
	}
	return nil
}
