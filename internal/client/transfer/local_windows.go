package transfer

import "io/fs"

// inodeOf reports no hard links, because Windows gives the link count only for an open file.
func inodeOf(fs.FileInfo) (id FileID, nlink uint32) { return FileID{}, 1 }
