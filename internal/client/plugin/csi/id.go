package csi

import (
	"crypto/sha256"
	"encoding/hex"
	"regexp"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// id identifies a CSI volume or snapshot. Its external form is VOLUME/NAME.
type id struct {
	volume string // the Strake volume
	name   string // the name of the directory or disk
}

// maxIDLen is the specification's size limit for strings, in bytes.
const maxIDLen = 128

// safeName matches the names that can be used in paths unchanged, which include those that Kubernetes
// generates.
var safeName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

func (i id) String() string { return i.volume + "/" + i.name }

// newID derives an ID from the name in a create request, so that a retry yields the same ID. The name may be
// any string, and is hashed if it is not safe in a path.
func newID(volume, name string) (id, error) {
	if !safeName.MatchString(name) {
		sum := sha256.Sum256([]byte(name))
		name = "named-" + hex.EncodeToString(sum[:20])
	}
	i := id{volume, name}
	if volume == "" || strings.Contains(volume, "/") || len(i.String()) > maxIDLen {
		return i, fsapi.Errorf(fsapi.Invalid, "volume=%s is not a valid Strake volume name, or is too long for Kubernetes volumes", volume)
	}
	return i, nil
}

// parseID is the inverse of String. It returns fsapi.NotExist for a malformed ID, which cannot name anything.
func parseID(text string) (id, error) {
	volume, name, ok := strings.Cut(text, "/")
	if !ok || volume == "" || !safeName.MatchString(name) {
		return id{}, fsapi.Errorf(fsapi.NotExist, "there is no %q: ids are VOLUME/NAME", text)
	}
	return id{volume, name}, nil
}

// rootDir holds all of the driver's files in a Strake volume, except disks. Package door/export depends on the
// path that id.filesPath returns.
const rootDir = "/csi"

// Subdirectories of rootDir.
const (
	volumesDir   = rootDir + "/volumes"
	snapshotsDir = rootDir + "/snapshots"
	newDir       = rootDir + "/new"
)

// disksDir holds the files that the NBD server exports.
const disksDir = "/.nbd"

func (i id) volumeDir() string   { return volumesDir + "/" + i.name }
func (i id) recordPath() string  { return i.volumeDir() + "/volume.json" }
func (i id) filesPath() string   { return i.volumeDir() + "/data" }
func (i id) diskPath() string    { return disksDir + "/" + i.name }
func (i id) pendingPath() string { return newDir + "/" + i.name }

// partialClonePath returns the name under which the server builds a clone before it renames it to pendingPath.
func (i id) partialClonePath() string { return newDir + "/." + i.name + ".part" }

// dataPath returns the file of a block volume, or the directory of a filesystem volume.
func (i id) dataPath(disk bool) string {
	if disk {
		return i.diskPath()
	}
	return i.filesPath()
}

// cloneTempSnapshot returns the name of the temporary Strake snapshot from which the volume is cloned.
func (i id) cloneTempSnapshot() string { return "csi-volume-" + i.name }
