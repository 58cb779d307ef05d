//go:build !linux

package extract

// syncFS reports that files must be synced one by one.
func syncFS(int) (supported bool, err error) { return false, nil }
