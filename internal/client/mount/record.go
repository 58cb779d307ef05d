package mount

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/offline"
)

// record describes a mount to other processes. One copy is beside its control socket, and one beside its spool. Both
// remain if the mount is killed.
type record struct {
	Identity  identity   `json:"identity"` // zero until the server has answered
	LocalUser *LocalUser `json:"local_user,omitempty"`
	Source    string     `json:"source"` // as in the mount table
	Dir       string     `json:"dir"`    // the mount point, without symlinks
	Data      string     `json:"data,omitempty"`

	Socket  string `json:"socket"`
	MountNS string `json:"mount_ns,omitempty"`
	NetNS   string `json:"net_ns,omitempty"`

	Spool   offline.Dir `json:"spool,omitempty"`
	KeyFile string      `json:"key_file,omitempty"`
	Link    string      `json:"link,omitempty"` // a symlink by which a spool outside the usual places is found
	Laptop  bool        `json:"laptop,omitempty"`

	volatile bool // as in offline.Disk
}

const recordSuffix = ".json"

// identity says where the changes of a mount belong. It has no address, token or volume name, since those change.
type identity struct {
	Store string `json:"store"` // as in api.StoreHeader
	// Volume is the birth time of the root in Unix nanoseconds. Unlike the volume's number, it survives a move to another
	// metadata group.
	Volume int64  `json:"volume,string"`
	User   string `json:"user,omitempty"` // "": a token, or the local administrator
}

// volumeIdentity returns identity.Volume of a session.
func volumeIdentity(ctx context.Context, session vfs.FS) (int64, error) {
	root, err := session.Getattr(ctx, fsapi.RootIno)
	if err != nil {
		return 0, err
	}
	return root.Btime.UnixNano(), nil
}

// namespace identifies a namespace of this process, such as "mnt". It returns "" on macOS.
func namespace(kind string) string {
	id, _ := os.Readlink("/proc/self/ns/" + kind)
	return id
}

func (r *record) encode() []byte {
	b, _ := json.Marshal(r) // it has only strings, numbers and flags
	return append(b, '\n')
}

func readRecord(name string) (r record, err error) {
	b, err := os.ReadFile(name)
	if err == nil {
		err = json.Unmarshal(b, &r)
	}
	return r, err
}

// recordFiles returns the paths of the records in dir, sorted.
func recordFiles(dir string) (names []string) {
	entries, _ := os.ReadDir(dir) // it is missing, or another user's
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), namePrefix) && strings.HasSuffix(e.Name(), recordSuffix) {
			names = append(names, filepath.Join(dir, e.Name()))
		}
	}
	return names
}

// namePrefix begins the names of sockets, spools and records, which may share a directory with other files.
const namePrefix = "mount-"

// socketRecord returns the path of the record beside a control socket.
func socketRecord(socket string) string { return strings.TrimSuffix(socket, ".sock") + recordSuffix }

// socketRecords returns the records of this user's mounts since the boot that still run, or were killed.
func socketRecords() (list []record) {
	for _, name := range recordFiles(socketDir()) {
		if r, err := readRecord(name); err == nil { // else the mount has just ended
			list = append(list, r)
		}
	}
	return list
}
