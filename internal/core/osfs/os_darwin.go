package osfs

import "golang.org/x/sys/unix"

// DirectIO is the flag of OpenFile that bypasses the page cache. macOS has none.
const DirectIO = 0

// SyncData is Sync: only F_FULLFSYNC empties the cache of the disk.
func (f *osFile) SyncData() error { return f.Sync() }

// Sync is F_FULLFSYNC, or fsync(2) on a file system that lacks it.
func (f *osFile) Sync() error {
	return f.control("sync", func(fd int) error {
		return syncFully(
			func() error { _, err := unix.FcntlInt(uintptr(fd), unix.F_FULLFSYNC, 0); return err },
			func() error { return unix.Fsync(fd) })
	})
}

func unionBranches(string) []string { return nil }

func willNeed(int, int64, int64) error { return nil }

func syncRange(int, int64, int64) error { return nil }

// allocatePersist is F_ALLOCATEPERSIST of fcntl(2): the space stays allocated when the file is closed.
const allocatePersist = 0x8

// preallocate requests only the missing bytes, since F_PREALLOCATE adds to the file's current allocation.
func preallocate(fd int, off, n int64) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	missing := off + n - st.Blocks*512
	if missing <= 0 {
		return nil
	}
	err := unix.FcntlFstore(uintptr(fd), unix.F_PREALLOCATE,
		&unix.Fstore_t{Flags: unix.F_ALLOCATEALL | allocatePersist, Posmode: unix.F_PEOFPOSMODE, Length: missing})
	if unknownControl(err) {
		return nil
	}
	return err
}

func statFS(name string) (Capacity, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(name, &st); err != nil {
		return Capacity{}, err
	}
	unit := int64(st.Bsize)
	return Capacity{Total: bytesOf(st.Blocks, unit), Free: bytesOf(st.Bfree, unit), Avail: bytesOf(st.Bavail, unit)}, nil
}
