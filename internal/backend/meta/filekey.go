package meta

// IsFileKey reports whether a key describes volumes, files (including access times) or their content. Even an idle
// store writes the other keys.
func IsFileKey(key []byte) bool {
	if len(key) == 0 {
		return false
	}
	switch key[0] {
	case tabSetting, tabDrive, tabUsage, tabNumber, tabHeat, tabPending, tabRecheck:
		return false
	}
	return true
}
