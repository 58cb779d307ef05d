package device

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/shell"
)

// branchesAttribute lists the branches that have had a part of a Union, separated by NUL. mergerfs sets an attribute on every
// branch that has the directory, so those that remain know of a missing one.
const branchesAttribute = "user.strake.branches"

// Union is a directory on mergerfs, which goes on without a word when one of its disks has gone. A nil Union is always complete.
// Safe for concurrent use.
type Union struct {
	mount, dir string   // dir is at or below mount
	seen       sync.Map // the branches that have had a part of dir, each with its branchDisk

	mu       sync.Mutex // held by Record
	recorded []string   // what Record has last written; guarded by mu
}

// branchDisk is the device number and the mount point of a branch.
type branchDisk struct{ dev, mount string }

// branchSurvey is what the mount says of a Union. It needs no access to the branches, which a container may lack.
type branchSurvey struct {
	anchors []string // the directories whose presence on a branch shows that it has a part
	present []string // the branches that have a part, sorted
	listed  []string // in branchesAttribute, sorted
}

func (u *Union) survey() branchSurvey {
	s := branchSurvey{anchors: []string{u.dir}}
	if slices.Equal(xattrList(u.dir, "user.mergerfs.relpath"), []string{"/"}) { // even an empty mount point has the pool's root
		s.anchors = nil
		entries, _ := os.ReadDir(u.dir) // the caller's own use of the directory reports an error
		for _, e := range entries {
			if e.IsDir() && !osfs.Litter(e.Name()) {
				s.anchors = append(s.anchors, filepath.Join(u.dir, e.Name()))
			}
		}
	}
	for _, anchor := range s.anchors {
		inPool := strings.Join(xattrList(anchor, "user.mergerfs.relpath"), "")
		for _, part := range xattrList(anchor, "user.mergerfs.allpaths") {
			s.present = append(s.present, filepath.Clean(strings.TrimSuffix(part, inPool)))
		}
		s.listed = append(s.listed, xattrList(anchor, branchesAttribute)...)
	}
	s.present, s.listed = sortedSet(s.present), sortedSet(s.listed)
	return s
}

func sortedSet(names []string) []string {
	slices.Sort(names)
	return slices.Compact(names)
}

// Record durably notes the branches that have a part of the directory, so that Check misses them even after a restart. Call it
// before a new file counts as stored. It does nothing where the branches have no extended attributes.
func (u *Union) Record() error {
	if u == nil {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	s := u.survey()
	all := sortedSet(slices.Concat(s.listed, s.present))
	if slices.Equal(all, s.listed) || slices.Equal(all, u.recorded) { // a read-only branch keeps showing its old list
		return nil
	}
	for _, anchor := range s.anchors {
		err := setXattrList(anchor, branchesAttribute, all)
		if err == nil {
			err = osfs.OS{}.SyncDir(anchor)
		}
		switch {
		case errors.Is(err, syscall.ENOSPC): // one full branch must not fail the writes to others; the next call tries again
			return nil
		case err != nil && !osfs.Unsupported(err) && !errors.Is(err, fs.ErrPermission):
			return err
		}
	}
	u.recorded = all
	return nil
}

// Check returns an error if a branch fails or is not mounted, so that a missing file may only be out of reach. It knows the
// latter from Record, from fstab(5) and from earlier calls. Without probe, the kernel's caches may answer.
func (u *Union) Check(probe bool) error {
	if u == nil {
		return nil
	}
	s := u.survey()
	for _, branch := range s.listed {
		if !slices.Contains(s.present, branch) {
			return u.errMissing(branch, s)
		}
	}
	for _, branch := range system.branches(u.mount) {
		part, dev := filepath.Join(branch, strings.TrimPrefix(u.dir, u.mount)), deviceNumber(branch)
		names, err := os.ReadDir(part)
		if err == nil && probe {
			err = probeFiles(part)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
			return fmt.Errorf("branch %s of %s fails: %w", branch, u.mount, err)
		}
		if !u.hasDisk(branch, dev, len(names) > 0) {
			return u.errMissing(branch, s)
		}
	}
	return nil
}

func (u *Union) errMissing(branch string, s branchSurvey) error {
	forget := ""
	for _, anchor := range s.anchors {
		if slices.Contains(xattrList(anchor, branchesAttribute), filepath.Clean(branch)) {
			forget += " " + shell.QuoteInline(anchor)
		}
	}
	if forget != "" {
		forget = ", run 'setfattr -x " + branchesAttribute + forget + "',"
	}
	return fmt.Errorf("the disk of branch %s of %s is missing: mount it. If it is gone for good, replace or remove the branch%s and restart the server",
		branch, u.mount, forget)
}

// hasDisk reports whether a branch is on its disk. dev is its device number from before it was found to have files or none.
// Files alone prove nothing, since mergerfs also writes into an empty mount point.
func (u *Union) hasDisk(branch, dev string, hasFiles bool) bool {
	v, _ := u.seen.Load(branch)
	was, seen := v.(branchDisk)
	if seen && was.dev == dev {
		return dev == deviceNumber(branch)
	}
	now := branchDisk{dev, Of(branch).Mount}
	if Missing(branch) != "" || seen && (!hasFiles || now.mount != was.mount) || dev != deviceNumber(branch) {
		return false
	}
	if hasFiles {
		u.seen.Store(branch, now)
	}
	return true
}

// probeFiles returns an error if the disk below dir delivers neither end of its first few files. A bad sector does not hit them all.
func probeFiles(dir string) (failure error) {
	tries := 4
	_ = filepath.Walk(dir, func(name string, info fs.FileInfo, err error) error { // failure is the result
		if err == nil && (!info.Mode().IsRegular() || info.Size() <= osfs.DirectAlign) { // a small file may be inline
			return nil
		}
		if err == nil {
			err = readEitherEnd(name, info.Size())
		}
		if osfs.Absent(err) || errors.Is(err, io.EOF) { // it has just been changed
			return nil
		}
		if failure, tries = err, tries-1; err == nil || tries == 0 {
			return fs.SkipAll
		}
		return nil
	})
	return failure
}

func readEitherEnd(name string, size int64) error {
	f, err := osfs.OS{}.OpenFile(name, os.O_RDONLY|osfs.NoCache, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err = f.ReadAt(make([]byte, 1), 0); err != nil {
		_, err = f.ReadAt(make([]byte, 1), size-1)
	}
	return err
}
