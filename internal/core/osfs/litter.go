package osfs

import (
	"slices"
	"strings"
)

// litter has the fixed names that Litter matches, in lower case.
var litter = []string{
	"lost+found", ".directory", // Linux
	".ds_store", ".appledouble", ".appledb", ".appledesktop", ".fseventsd", ".spotlight-v100", ".temporaryitems", ".trashes", // macOS
	".documentrevisions-v100", ".volumeicon.icns", ".localized", ".metadata_never_index", ".com.apple.timemachine.donotpresent",
	"thumbs.db", "desktop.ini", "$recycle.bin", "system volume information", // Windows
	"@eadir", "#recycle", ".@__thumb", "@recycle", // file servers
}

// Contents is ReadDir without Litter.
func Contents(fs FS, dir string) ([]string, error) {
	names, err := fs.ReadDir(dir)
	return slices.DeleteFunc(names, Litter), err
}

// Litter reports whether name is one that file systems, file servers or desktops create automatically, such as
// lost+found or .DS_Store. A directory with only such entries counts as empty.
func Litter(name string) bool {
	name = strings.ToLower(name)
	return slices.Contains(litter, name) || strings.HasPrefix(name, "._") || strings.HasPrefix(name, ".trash-") || Leftover(name)
}
