package nbd

import (
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// target is a parsed export name: [VOLUME/]NAME[:OPTION...].
type target struct {
	volume    string // "" is the default volume
	name      string // of the file in disk.Dir
	exclusive bool
	shared    bool // the name has the option, which is more than not being exclusive
	readOnly  bool
	durable   bool // sync every write before replying
}

// parseTarget parses an export name. exclusive is the default, which an option can override.
func parseTarget(export string, exclusive bool) (target, error) {
	t := target{name: export, exclusive: exclusive}
	if volume, name, ok := strings.Cut(export, "/"); ok {
		t.volume, t.name = volume, name
	}
	for {
		i := strings.LastIndexByte(t.name, ':')
		if i < 0 || !t.option(t.name[i+1:]) {
			break
		}
		t.name = t.name[:i]
	}
	if t.name == "" {
		return t, fsapi.Errorf(fsapi.NotExist, "name the device: its name is the export name (strake nbd list shows them)")
	}
	return t, checkName(t.name)
}

// option applies the named option. It returns false for an unknown one, which is then part of the device name.
func (t *target) option(name string) bool {
	switch name {
	case "exclusive":
		t.exclusive, t.shared = true, false
	case "shared":
		t.exclusive, t.shared = false, true
	case "readonly":
		t.readOnly, t.exclusive = true, false
	case "durable":
		t.durable = true
	default:
		return false
	}
	return true
}

// checkName returns fsapi.Invalid unless name is a valid file name.
func checkName(name string) error {
	if name == "" || name == "." || name == ".." || len(name) > fsapi.MaxName || strings.ContainsAny(name, "/\x00") {
		return fsapi.Errorf(fsapi.Invalid, "%q is not a valid device name: give 1 to %d bytes without a slash", name, fsapi.MaxName)
	}
	return nil
}
