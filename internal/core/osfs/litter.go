package osfs

import (
	"slices"
	"strings"
)

// litter are names in small letters.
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

// Litter reports whether a name in a directory is what file systems, file servers and the
// desktops of those who look into it put there by themselves.
func Litter(name string) bool {
	name = strings.ToLower(name)
	return slices.Contains(litter, name) || strings.HasPrefix(name, "._") || strings.HasPrefix(name, ".trash-") || Leftover(name)
}
