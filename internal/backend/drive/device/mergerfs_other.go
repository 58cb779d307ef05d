//go:build !linux

package device

import "errors"

func mergerfsBranches(string) []string { return nil }

func xattrList(string, string) []string { return nil }

func setXattrList(string, string, []string) error { return errors.ErrUnsupported }
