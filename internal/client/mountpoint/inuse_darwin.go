package mountpoint

import "io/fs"

// inUse guesses whether a program has a regular file open.
func inUse(_ string, fi fs.FileInfo) bool { return recent(fi) }
