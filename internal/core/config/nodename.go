package config

import (
	"regexp"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// nodeNameForm is what nodes may be called: the name stands before the path of a drive.
var nodeNameForm = regexp.MustCompile(`^[a-z0-9]([a-z0-9._-]{0,61}[a-z0-9])?$`)

// CheckNodeName returns fsapi.Invalid if name is not a valid name for a node.
func CheckNodeName(name string) error {
	if nodeNameForm.MatchString(name) {
		return nil
	}
	return fsapi.Errorf(fsapi.Invalid, "%q is not a valid node name: want 1 to 63 lower-case letters, digits, dots and hyphens, as in nas2. Choose one with --name or cluster.name", name)
}
