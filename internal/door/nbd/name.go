package nbd

import (
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// target is what the name of an export asks for: [VOLUME/]NAME[:OPTION...].
type target struct {
	volume    string // "" is the default volume
	name      string // of the file in Dir
	exclusive bool
	readOnly  bool
	durable   bool // each write, before it is answered
}

// parseTarget reads the name of an export. exclusive is what holds without an option.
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

// option sets an option. Where it reports false, there is none, and the text is part of the
// name.
func (t *target) option(name string) bool {
	switch name {
	case "exclusive":
		t.exclusive = true
	case "shared":
		t.exclusive = false
	case "readonly":
		t.readOnly, t.exclusive = true, false
	case "durable":
		t.durable = true
	default:
		return false
	}
	return true
}

// checkName refuses names that are none of a file.
func checkName(name string) error {
	if name == "" || name == "." || name == ".." || len(name) > fsapi.MaxName || strings.ContainsAny(name, "/\x00") {
		return fsapi.Errorf(fsapi.Invalid, "%q is not a valid device name: give 1 to %d bytes without a slash", name, fsapi.MaxName)
	}
	return nil
}
