package mount

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/vfs/offline"
)

// spool is the path of a mount's offline.Dir. Its record and these files are beside it, so that package offline alone
// owns the directory.
type spool string

const (
	ownerSuffix    = ".owner"    // locked while the spool's mount runs
	claimSuffix    = ".claim"    // locked while a process delivers, extracts or removes the orphan
	reportedSuffix = ".reported" // exists once a sync has failed because of the orphan's losses
)

func (s spool) dir() offline.Dir          { return offline.Dir(s) }
func (s spool) file(suffix string) string { return string(s) + suffix }

// newSpool creates a spool in the directory chosen, or if that is "" in the first usable place, and enters it in rec.
// The spool becomes an orphan when owner is closed.
func (p Places) newSpool(chosen string, rec *record) (owner io.Closer, err error) {
	if chosen != "" {
		return p.newChosenSpool(chosen, rec)
	}
	err = errors.New("this user has no home directory")
	for _, r := range p.roots {
		if owner, err = r.newSpool("", rec); err == nil {
			break
		}
	}
	return owner, err
}

// newChosenSpool leaves the key and a symlink in the usual place, so that commands without the mount option find the
// spool.
func (p Places) newChosenSpool(dir string, rec *record) (io.Closer, error) {
	for _, usual := range p.roots {
		if usual.dir != dir && usual.prepare(rec.Dir) == nil {
			return root{dir: dir, keyDir: usual.keyDir, chosen: true}.newSpool(usual.dir, rec)
		}
	}
	return root{dir: dir, chosen: true}.newSpool("", rec)
}

// newSpool changes rec only if it succeeds.
func (r root) newSpool(linkDir string, rec *record) (io.Closer, error) {
	if err := r.prepare(rec.Dir); err != nil {
		return nil, err
	}
	name := namePrefix + time.Now().UTC().Format("20060102-150405-") + strings.ToLower(rand.Text()[:8])
	s := spool(filepath.Join(mountinfo.Resolve(mountinfo.Table("self"), r.dir), name))
	owner, err := osfs.OS{}.Lock(s.file(ownerSuffix)) // before the record, or others would see an orphan
	if err != nil {
		return nil, err
	}
	made := *rec
	made.Spool = s.dir()
	if r.keyDir != "" && r.keyDir != r.dir {
		made.KeyFile = keyApart(filepath.Join(r.keyDir, name+".key"), r.dir, rec.Dir)
	}
	if link := filepath.Join(linkDir, name+recordSuffix); linkDir != "" && os.Symlink(s.file(recordSuffix), link) == nil {
		made.Link = link
		_ = osfs.OS{}.SyncDir(linkDir) // without the link, a mount with the same option still finds the spool
	}
	if err := s.save(&made); err != nil {
		s.forget(&made)
		_ = owner.Close()
		return nil, err
	}
	*rec = made
	return owner, nil
}

func (s spool) save(r *record) error {
	return osfs.ReplaceFile(osfs.OS{}, s.file(recordSuffix), r.encode(), 0o600)
}

// record reads the spool's record. Spool is set even after an error.
func (s spool) record() (record, error) {
	r, err := readRecord(s.file(recordSuffix))
	r.Spool = s.dir() // the directory may have been moved
	return r, err
}

// spools returns the spools in all places, oldest first.
func (p Places) spools() (list []spool) {
	table := mountinfo.Table("self")
	for _, r := range p.roots {
		if mountinfo.Holder(table, mountinfo.Resolve(table, r.dir)).Strake() { // it has no spools, and may hang
			continue
		}
		for _, name := range recordFiles(r.dir) {
			s := spool(strings.TrimSuffix(mountinfo.Resolve(table, name), recordSuffix))
			if !slices.Contains(list, s) {
				list = append(list, s)
			}
		}
	}
	slices.SortFunc(list, compareAge)
	return list
}

// compareAge orders spools by the time in their names.
func compareAge(a, b spool) int {
	return strings.Compare(filepath.Base(string(a)), filepath.Base(string(b)))
}

// isOrphan reports whether the spool's mount has certainly ended. The lock is shared, so that two processes that ask
// do not take each other for the mount.
func (s spool) isOrphan() bool {
	f, err := os.Open(s.file(ownerSuffix))
	if err != nil {
		return osfs.Absent(err)
	}
	defer f.Close()
	return syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB) == nil
}

// claim waits until no other process works on an orphan. It returns fsapi.NotExist if one has removed it.
func (s spool) claim(ctx context.Context) (io.Closer, error) {
	for {
		lock, err := osfs.OS{}.Lock(s.file(claimSuffix))
		switch {
		case err == nil && !osfs.MayExist(osfs.OS{}, s.file(recordSuffix)):
			_ = os.Remove(s.file(claimSuffix))
			_ = lock.Close()
			return nil, fsapi.Errorf(fsapi.NotExist, "%s has been sent to its server meanwhile", s)
		case !errors.Is(err, syscall.EWOULDBLOCK):
			return lock, err
		case clock.Sleep(ctx, clock.Real, 50*time.Millisecond) != nil:
			return nil, fsapi.Errorf(fsapi.Busy, "a mount is sending the files of %s to their server: try again later", s)
		}
	}
}

// status reads the state of a spool from the disk. One that cannot be read counts as unsent.
func (s spool) status() api.OfflineStatus {
	st, err := s.dir().Status()
	if err != nil {
		st.UnsentError = err.Error()
	}
	return st
}

func hasUnsent(st *api.OfflineStatus) bool { return st.UnsentFiles > 0 || st.UnsentError != "" }
func hasLosses(st *api.OfflineStatus) bool { return len(st.Lost)+len(st.LostFiles)+len(st.Refused) > 0 }

// removeIfEmpty removes a spool that has nothing to send or to report. The caller owns it, or has claimed it.
func (s spool) removeIfEmpty(r *record) {
	if st := s.status(); hasUnsent(&st) || hasLosses(&st) {
		return
	}
	if left, err := s.dir().Remove(); err == nil && left == "" { // else the next mount tries again
		s.forget(r)
	}
}

// forget removes the files that belong to a spool whose directory is gone. A failure only leaves litter.
func (s spool) forget(r *record) {
	for _, name := range []string{r.KeyFile, r.Link, s.file(reportedSuffix), s.file(recordSuffix), s.file(ownerSuffix), s.file(claimSuffix)} {
		if name != "" {
			_ = os.Remove(name)
		}
	}
}

// extractWait is how long Extract waits for a mount that is delivering the spool.
const extractWait = 5 * time.Second

// Extract decrypts the unsent files of the orphan at dir, which are then never sent. It returns the state before, and
// the paths of the files. It returns fsapi.Busy while a mount uses the spool.
func Extract(ctx context.Context, dir string) (before api.OfflineStatus, files []string, err error) {
	s := spool(filepath.Clean(dir))
	rec, err := s.record() // a damaged record does not stop the extraction
	switch {
	case osfs.Absent(err) || !strings.HasPrefix(filepath.Base(dir), namePrefix):
		return before, nil, fsapi.Errorf(fsapi.NotExist, "%s is not a spool: 'strake spool' lists them", dir)
	case errors.Is(err, os.ErrPermission) || isForeign(s.file(recordSuffix)):
		return before, nil, fsapi.Errorf(fsapi.Access, "%s belongs to another user: run this as the user who mounted", dir)
	case !s.isOrphan():
		return before, nil, fsapi.Errorf(fsapi.Busy, "a mount uses %s: first run 'strake umount --force %s'", dir, rec.Dir)
	}
	ctx, cancel := context.WithTimeout(ctx, extractWait)
	defer cancel()
	claim, err := s.claim(ctx)
	if err != nil {
		return before, nil, err
	}
	defer claim.Close()
	before = s.status()
	if _, err := s.dir().Remove(); err != nil {
		return before, nil, err
	}
	files = s.status().Refused
	s.removeIfEmpty(&rec)
	return before, files, nil
}
