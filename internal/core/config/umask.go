package config

import (
	"strconv"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// UmaskBits parses users.umask. It returns fsapi.Invalid unless the text is octal and leaves the owner's bits
// alone.
func UmaskBits(text string) (uint32, error) {
	bits, err := strconv.ParseUint(text, 8, 32)
	if err != nil || bits > 0o077 {
		return 0, fsapi.Errorf(fsapi.Invalid, "users.umask = %q: give octal digits from \"000\" to \"077\"", text)
	}
	return uint32(bits), nil
}

func checkUmask(text string) error {
	_, err := UmaskBits(text)
	return err
}
