package datadir

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/shell"
)

// Layout gives the paths within a data directory. The package comment has an overview.
type Layout struct {
	Path string
	fs   osfs.FS // Machine.FS
}

// disk returns the file system that holds the directory. Unlike FS, it shows both copies of a vital file.
func (l Layout) disk() osfs.FS {
	if l.fs == nil {
		return osfs.OS{}
	}
	return l.fs
}

func (l Layout) lock() string { return filepath.Join(l.Path, "lock") }

// Keyring is the file with the wrapped keys.
func (l Layout) Keyring() string { return filepath.Join(l.Path, "keyring") }

// Meta is the metadata engine's directory.
func (l Layout) Meta() string { return filepath.Join(l.Path, "meta") }

// Cache is the directory of the disk caches of drives.
func (l Layout) Cache() string { return filepath.Join(l.Path, "cache") }

func (l Layout) bucket() string { return filepath.Join(l.Path, "bucket") }

// Intent is the directory of the intent log.
func (l Layout) Intent() string { return filepath.Join(l.Path, "intent") }

// MainDrive is the directory of the first drive.
func (l Layout) MainDrive() string { return filepath.Join(l.Path, "drives", "main") }

func (l Layout) run() string { return filepath.Join(l.Path, "run") }

// Socket is the administration socket.
func (l Layout) Socket() string { return client.Socket(l.Path) }

// Token is the file with the first bearer token.
func (l Layout) Token() string { return filepath.Join(l.Path, "token") }

// Credentials is the file with the first user's access key, as S3 clients read it.
func (l Layout) Credentials() string { return filepath.Join(l.Path, "credentials") }

// Audit is the audit log.
func (l Layout) Audit() string { return filepath.Join(l.Path, "audit.log") }

// History is the file with the metrics of the past days.
func (l Layout) History() string { return filepath.Join(l.Path, "history") }

// Notices is the file with the notices and their delivery state.
func (l Layout) Notices() string { return filepath.Join(l.Path, "notices") }

// Drill is the file with the result of the last drill.
func (l Layout) Drill() string { return filepath.Join(l.Path, "drill.json") }

// StateFiles are the files that the leader of a cluster copies to the other voters, the smallest first.
func (l Layout) StateFiles() []string { return []string{l.Drill(), l.Notices(), l.History()} }

// Reserve is the directory whose files hold disk space for when the disk is full.
func (l Layout) Reserve() string { return filepath.Join(l.Path, "reserve") }

// TLS is the directory of the server's own certificate authority.
func (l Layout) TLS() string { return filepath.Join(l.Path, "tls") }

// Cluster is the directory with the node's cluster membership.
func (l Layout) Cluster() string { return filepath.Join(l.Path, "cluster") }

// Voter is the file whose presence makes this node a voter.
func (l Layout) Voter() string { return filepath.Join(l.Cluster(), "voter") }

// Machine is the file that says which network interface had a voter's address.
func (l Layout) Machine() string { return filepath.Join(l.Cluster(), "machine") }

// Settings is the file in which a node of a cluster caches the shared settings.
func (l Layout) Settings() string { return filepath.Join(l.Cluster(), "settings") }

// DrivePaths is the file that maps names to paths for the drives that a node had before it became a voter.
func (l Layout) DrivePaths() string { return filepath.Join(l.Cluster(), "places") }

// DriveIDs is the file that maps the names of a node's drives to their IDs.
func (l Layout) DriveIDs() string { return filepath.Join(l.Cluster(), "drives") }

// Raft is the directory of a voter's replicated metadata.
func (l Layout) Raft() string { return filepath.Join(l.Path, "raft") }

// ClusterMap is the file in which a node keeps the last cluster map.
func (l Layout) ClusterMap() string { return filepath.Join(l.Cluster(), "map") }

// Groups is the parent of the directories that Group returns.
func (l Layout) Groups() string { return filepath.Join(l.Path, "groups") }

// Group returns the data directory of this node's member of a metadata group, numbered from 1. Each group is a
// store of its own, with the metadata of some of the volumes.
func (l Layout) Group(number uint32) Layout {
	return Layout{Path: filepath.Join(l.Groups(), strconv.FormatUint(uint64(number), 10)), fs: l.fs}
}

// First returns the node's top data directory, which is that of group 0. l may belong to any group.
func (l Layout) First() Layout {
	if above := filepath.Dir(l.Path); filepath.Base(above) == "groups" {
		return Layout{Path: filepath.Dir(above), fs: l.fs}
	}
	return l
}

// ACME is the directory of the certificates obtained by ACME, and their keys.
func (l Layout) ACME() string { return filepath.Join(l.TLS(), "acme") }

// Exists reports whether the directory holds a store, that is, either copy of a keyring.
func (l Layout) Exists(fs osfs.FS) (bool, error) {
	_, err := fs.Stat(l.Keyring())
	if errors.Is(err, os.ErrNotExist) {
		_, err = fs.Stat(l.Keyring() + ditto.Suffix)
	}
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// Take creates the directory if necessary and locks it. It returns fsapi.Busy if another process has the lock.
// Until Close it keeps disk space in reserve, so that the store can start and delete on a full disk. It
// completes an interrupted CommitMeta.
func (l Layout) Take(fs osfs.FS) (io.Closer, error) {
	if err := l.create(fs); err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "make data directory "+l.Path)
	}
	lock, err := fs.Lock(l.lock())
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, fsapi.Errorf(fsapi.Busy, "data directory %s is in use by another strake process: %s shows its state. "+
			"Stop it first to start another", l.Path, shell.Inline("strake status --data %s", l.Path))
	}
	if err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "lock data directory "+l.Path)
	}
	if err := l.finishCommit(fs); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	if err := pebble.UndoInterruptedRepair(fs, l.Meta()); err != nil { // or a restore takes the metadata for lost
		return nil, errors.Join(err, lock.Close())
	}
	return keepReserve(fs, l, lock), nil
}

// create makes the directory, if necessary, so that it survives a power cut.
func (l Layout) create(fs osfs.FS) error {
	if osfs.Exists(fs, l.Path) { // its parent need not be readable
		return fs.MkdirAll(l.Path, 0o700) // fails unless it is a directory
	}
	return osfs.MkdirSynced(fs, filepath.Clean(l.Path), 0o700)
}

// Timestamp formats a time for the name of a file that is set aside, as in keyring.before-TIME.
func Timestamp(t time.Time) string { return t.UTC().Format("20060102T150405.000Z") }
