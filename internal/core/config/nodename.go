package config

import (
	"regexp"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// nodeNamePattern matches valid node names. A name must be usable as the prefix of a drive's path.
var nodeNamePattern = regexp.MustCompile(`^[a-z0-9]([a-z0-9._-]{0,61}[a-z0-9])?$`)

// CheckNodeName returns fsapi.Invalid if name is not a valid name for a node.
func CheckNodeName(name string) error {
	if nodeNamePattern.MatchString(name) {
		return nil
	}
	return fsapi.Errorf(fsapi.Invalid, "%q is not a valid node name: "+
		"want 1 to 63 lower-case letters, digits, dots and hyphens, as in nas2. Choose one with --name or cluster.name", name)
}
