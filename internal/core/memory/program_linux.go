package memory

import (
	"bytes"
	"fmt"
	"os"
	"syscall"
)

// ReleaseProgram takes the executable's unmodified pages out of the resident set. A start touches many that a running server
// does not use. The others come back from the page cache.
func ReleaseProgram() {
	smaps, _ := os.ReadFile("/proc/self/smaps") // without it, the pages stay
	for _, m := range cleanMappings(smaps) {
		_, _, _ = syscall.Syscall(syscall.SYS_MADVISE, m.start, m.end-m.start, syscall.MADV_DONTNEED) // likewise
	}
}

// mapping is the address range [start, end).
type mapping struct{ start, end uintptr }

// cleanMappings returns the leading read-only file mappings, which are the executable's, unless the loader or a debugger has
// modified them. smaps is the content of /proc/self/smaps (proc_pid_smaps(5)).
func cleanMappings(smaps []byte) (clean []mapping) {
	var m mapping
	zeros := 0 // among the two counts of m's modified pages
	for line := range bytes.Lines(smaps) {
		switch f := bytes.Fields(line); {
		case len(f) >= 5 && !bytes.HasSuffix(f[0], []byte(":")): // range, permissions, offset, device, inode
			_, err := fmt.Sscanf(string(f[0]), "%x-%x", &m.start, &m.end)
			if err != nil || string(f[4]) == "0" || bytes.ContainsRune(f[1], 'w') {
				return clean
			}
			zeros = 0
		case len(f) == 3 && (string(f[0]) == "Anonymous:" || string(f[0]) == "Swap:") && string(f[1]) == "0":
			if zeros++; zeros == 2 {
				clean = append(clean, m)
			}
		}
	}
	return clean
}
