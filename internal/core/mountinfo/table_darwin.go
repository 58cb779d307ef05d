package mountinfo

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// read is getfsstat(2): macOS has one table for all processes. MNT_NOWAIT asks no file system.
func read(string) ([]Mount, error) {
	n, err := unix.Getfsstat(nil, unix.MNT_NOWAIT)
	if err != nil {
		return nil, err
	}
	all := make([]unix.Statfs_t, n+16) // more may be mounted meanwhile
	if n, err = unix.Getfsstat(all, unix.MNT_NOWAIT); err != nil {
		return nil, err
	}
	list := make([]Mount, min(n, len(all)))
	for i := range list {
		st := &all[i]
		m := Mount{
			Dev: fmt.Sprint(st.Fsid.Val[0]), Root: "/", At: unix.ByteSliceToString(st.Mntonname[:]), Flags: []string{"rw"},
			Type: unix.ByteSliceToString(st.Fstypename[:]), Source: unix.ByteSliceToString(st.Mntfromname[:]),
		}
		if st.Flags&unix.MNT_RDONLY != 0 {
			m.Flags[0] = "ro"
		}
		if m.Type == "nfs" && m.Socket() != "" {
			m.Type = NFSType
		}
		list[i] = m
	}
	return list, nil
}
