package meta

// OfFiles reports whether a key describes volumes, files or their content. A store in which nobody
// changes a file still writes the other keys. An access time counts as a change.
func OfFiles(key []byte) bool {
	if len(key) == 0 {
		return false
	}
	switch key[0] {
	case tabSetting, tabDrive, tabUsage, tabNumber, tabHeat, tabPending, tabRecheck:
		return false
	}
	return true
}
