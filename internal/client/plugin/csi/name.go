package csi

import (
	"crypto/sha256"
	"encoding/hex"
	"regexp"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// id names a volume or snapshot: it is VOLUME/NAME for callers.
type id struct {
	volume string // of Strake
	name   string // of a directory, and of a disk
}

// maxID is how long an id may be by the specification.
const maxID = 128

// plain are names that are used as they are: those that Kubernetes gives.
var plain = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

func (i id) String() string { return i.volume + "/" + i.name }

// newID is the id of something with a name that the caller chose: any text.
func newID(volume, name string) (id, error) {
	if !plain.MatchString(name) {
		sum := sha256.Sum256([]byte(name))
		name = "named-" + hex.EncodeToString(sum[:20])
	}
	i := id{volume, name}
	if volume == "" || strings.Contains(volume, "/") || len(i.String()) > maxID {
		return i, fsapi.Errorf(fsapi.Invalid, "volume=%s is not a valid Strake volume name, or is too long for Kubernetes volumes", volume)
	}
	return i, nil
}

// parseID reads what String wrote: fsapi.NotExist for another text, as nothing has it.
func parseID(text string) (id, error) {
	volume, name, ok := strings.Cut(text, "/")
	if !ok || volume == "" || !plain.MatchString(name) {
		return id{}, fsapi.Errorf(fsapi.NotExist, "there is no %q: ids are VOLUME/NAME", text)
	}
	return id{volume, name}, nil
}

// top holds all that the driver keeps in a Strake volume, but for disks. Package door/export knows the path of id.files.
const top = "/csi"

// What is below top.
const (
	volumesDir   = top + "/volumes"
	snapshotsDir = top + "/snapshots"
	newDir       = top + "/new"
)

// disksDir is where the server has its disks.
const disksDir = "/.nbd"

func (i id) home() string    { return volumesDir + "/" + i.name }
func (i id) note() string    { return i.home() + "/volume.json" }
func (i id) files() string   { return i.home() + "/data" }
func (i id) disk() string    { return disksDir + "/" + i.name }
func (i id) growing() string { return newDir + "/" + i.name }

// data is what the volume holds.
func (i id) data(disk bool) string {
	if disk {
		return i.disk()
	}
	return i.files()
}

// moment is the name of the Strake snapshot that the volume is copied from.
func (i id) moment() string { return "csi-volume-" + i.name }
