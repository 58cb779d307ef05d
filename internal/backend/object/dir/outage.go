package dir

import (
	"cmp"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// This file tells a fault of one object from an outage of its disk or file server (D28, D35).

// checkMounted returns fsapi.NoDevice if the store is not at its path. One that this process has never seen counts as new and
// empty, unless fstab(5) shows that its disk is not mounted. The kernel's caches may answer.
func (b *bucket) checkMounted() error {
	if err := b.union.Check(false); err != nil {
		return fsapi.Errorf(fsapi.NoDevice, "%v", err)
	}
	seen, known := b.seen.Load(), b.temps.Load() // first, since a write may be creating the store
	temps, err := b.fs.Stat(b.file(tempDir))
	hasTemps := err == nil
	if hasTemps && known != nil && osfs.SameFile(*known, temps) {
		return nil
	}
	names, err := b.fs.ReadDir(b.root)
	if err != nil && !osfs.Absent(err) {
		return b.outage(err)
	}
	// ~tmp alone proves nothing: releases before 0.27.0 made it in empty mount points. A copy of a store may lack it.
	hasObjects := slices.ContainsFunc(names, func(name string) bool { return !hidden(name) })
	if slices.Contains(names, lockFile) && known == nil || hasObjects && (hasTemps || known == nil) {
		if hasTemps {
			b.temps.Store(&temps)
		}
		b.seen.Store(true)
		return nil
	}
	if seen {
		return fsapi.Errorf(fsapi.NoDevice, "%s is missing or empty: is its disk mounted?", b.root)
	}
	if at := device.Missing(b.root); at != "" {
		return fsapi.Errorf(fsapi.NoDevice, "%s is on %s, which is not mounted", b.root, at)
	}
	return nil
}

// prepareWrite creates a new store, and fails during an outage.
func (b *bucket) prepareWrite() error {
	if err := b.checkMounted(); err != nil || b.temps.Load() != nil && osfs.MayExist(b.fs, b.file(tempDir)) {
		return err
	}
	var temps fs.FileInfo
	err := osfs.MkdirSynced(b.fs, b.file(tempDir), 0o700)
	if err == nil {
		temps, err = b.fs.Stat(b.file(tempDir))
	}
	if err != nil {
		return classifyInRoot(err, "make directory")
	}
	b.temps.Store(&temps)
	b.seen.Store(true)
	return nil
}

// outage classifies an error of the whole store. It does not wrap a media error, which callers would take for damage.
func (b *bucket) outage(err error) error {
	if fsapi.IsMediaError(err) {
		return fsapi.Errorf(fsapi.NoDevice, "the disk or file server of %s does not respond: %v", b.root, err)
	}
	return classify(err, "read "+b.root)
}

// diagnose returns the error of a call about key, unless it claims absence or damage and the cause is an outage.
func (b *bucket) diagnose(err error, key string) error {
	switch {
	case !fsapi.IsDamage(err):
		return err
	case fsapi.FailureOf(err) == fsapi.FailureAbsent:
		return cmp.Or(b.checkMounted(), err)
	case fsapi.IsMediaError(err) && device.TraitsOf(b.root).Soft:
		return fsapi.Errorf(fsapi.IO, "%v, which on this mount can be a timeout", err)
	}
	return cmp.Or(b.probe(key), err)
}

// A probe looks at probeFiles files, and tries the probeReads largest: file systems keep small ones in their
// metadata, which no read gets past the cache.
const probeFiles, probeReads = 64, 3

// probe returns an error unless the device delivers an object other than the suspect one, or has no other.
func (b *bucket) probe(suspect string) error {
	if err := b.checkMounted(); err != nil {
		return err
	}
	files, failure := b.sample(suspect)
	for _, file := range files[:min(len(files), probeReads)] {
		switch f, _, err := b.tryOpen(file.key, os.O_RDONLY|osfs.NoCache); {
		case err == nil:
			return f.Close()
		case !errors.Is(err, fsapi.NotExist):
			failure = err
		}
	}
	if fsapi.IsDamage(failure) { // all may be damaged, but exfat-fuse also reads garbage from a disk that is gone
		temp, unreadable := path.Join(b.root, tempDir, rand.Text()), fsapi.IsMediaError(failure)
		if failure = osfs.WriteSynced(b.fs, temp, []byte{1}, 0o600); failure == nil {
			_, failure = osfs.ReadFile(osfs.Uncached(b.fs), temp)
		}
		_ = b.fs.Remove(temp) // on failure, a later Open removes it
		if failure == nil || !unreadable && !fsapi.IsMediaError(failure) {
			return nil
		}
		return fsapi.Errorf(fsapi.NoDevice, "the disk or file server of %s does not respond: %v", b.root, failure)
	}
	return b.outage(failure)
}

type sampledFile struct {
	key  string
	size int64
}

// sample returns some files of objects, the largest first, and an error that it has met on the way.
func (b *bucket) sample(except string) (files []sampledFile, failure error) {
	failures := 0
	for stack := []string{"."}; len(stack) > 0 && len(files) < probeFiles && failures < probeReads; {
		key := stack[len(stack)-1]
		if stack = stack[:len(stack)-1]; key == except {
			continue
		}
		var names []string
		info, err := b.fs.Stat(b.file(key))
		if err == nil && info.IsDir() {
			names, err = b.fs.ReadDir(b.file(key))
		} else if err == nil && info.Size() > 0 {
			files = append(files, sampledFile{key, info.Size()})
		}
		if err != nil && !osfs.Absent(err) {
			failure, failures = err, failures+1
		}
		for _, name := range slices.DeleteFunc(names, hidden) {
			stack = append(stack, path.Join(key, name))
		}
	}
	slices.SortFunc(files, func(a, b sampledFile) int { return cmp.Compare(b.size, a.size) })
	return files, failure
}

// readDevice opens the file of an object, and reads it past the page cache.
func (b *bucket) readDevice(key string, p []byte, off int64) (int, error) {
	f, err := b.fs.OpenFile(b.file(key), os.O_RDONLY|osfs.NoCache, 0)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	return f.ReadAt(p, off)
}
