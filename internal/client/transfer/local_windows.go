package transfer

import "io/fs"

// inodeOf knows no hard links: Windows tells them only of an open file.
func inodeOf(fs.FileInfo) (id FileID, nlink uint32) { return FileID{}, 1 }
