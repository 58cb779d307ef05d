package message

import (
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Recognize lets errors.Is find the sentinel error of package vfs that a server has answered. Only kind and text cross the wire,
// so these must stay the same in all releases. Other errors, and nil, are returned unchanged.
func Recognize(err error) error {
	if err == nil {
		return nil
	}
	kind := fsapi.KindOf(err)
	for _, sentinel := range [...]error{vfs.ErrShareDenied, vfs.ErrGrace, vfs.ErrNoGrace, vfs.ErrRecalling, vfs.ErrChanged} {
		if kind != fsapi.KindOf(sentinel) {
			continue
		}
		if before, after, found := strings.Cut(err.Error(), sentinel.Error()); found {
			return fsapi.Errorf(kind, "%s%w%s", before, sentinel, after)
		}
	}
	return err
}
