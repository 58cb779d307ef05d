//go:build !linux

package extract

import (
	"path/filepath"
)

func canSyncFS(int) bool { return false }

// syncFS reports that files must be synced one by one.
func syncFS(int) (supported bool, err error) { return false, nil }

// pathOf is a path to a staged file for calls that take no directory descriptor.
func (s *staging) pathOf(name string) string { return filepath.Join(s.path, name) }
