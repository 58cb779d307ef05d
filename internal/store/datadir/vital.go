package datadir

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/core/osfs"
)

// vitalNames are the files of a data directory that a start needs. Each is kept twice (D27).
var vitalNames = []string{
	"keyring", "password", "protected", config.KeptEngineFile, "groups/parts",
	"cluster/member", "cluster/voter", "cluster/machine", "cluster/settings", "cluster/places", "cluster/drives", "cluster/map",
	"cluster/history",
}

// vitalFile describes one of vitalNames.
func (l Layout) vitalFile(name string) ditto.File {
	disk, path := ditto.Disk{FS: l.disk()}, filepath.Join(l.Path, name)
	f := ditto.File{Store: disk, Name: path, Valid: func([]byte) error { return nil }}
	switch path {
	case l.Keyring():
		return keyring.Twice(disk, path)
	case l.diskPassword(): // people copy and type it, so it has no checksum
		f.Newer = func(second, first []byte) bool { return l.opens(second) && !l.opens(first) }
		return f
	case l.marker(): // only its presence counts
		return f
	}
	return ditto.JSON(disk, path)
}

// opens reports whether the content of a password file opens the keyring.
func (l Layout) opens(password []byte) bool {
	return l.checkPassword(context.Background(), password) == nil
}

// checkPassword tries a password on the keyring, or on those of further groups if the node votes only in them.
func (l Layout) checkPassword(ctx context.Context, password []byte) (err error) {
	dirs := l.groupsWithKeys()
	if len(dirs) == 0 || l.hasKeys() {
		dirs = []Layout{l}
	}
	for _, at := range dirs {
		var keys *keyring.Keyring
		if keys, err = keyring.OpenWith(ctx, l.FS(), at.Keyring(), keyring.Password(password, keyring.Params{})); err == nil {
			return keys.Close()
		}
	}
	return err
}

// PasswordSource returns the path of the good copy of the password in the data directory, or "" if there is none.
func (l Layout) PasswordSource() string {
	if s := l.vitalFile("password").Load(); s.Err == nil {
		return s.Source
	}
	return ""
}

// FS returns the machine's file system, on which both copies of a vital file of this node appear as one file. A read gets the
// good copy, and replacing, moving or removing the file affects both, so that no caller can leave a secret behind.
func (l Layout) FS() osfs.FS {
	return vitalFS{FS: l.disk(), root: Layout{Path: absolute(l.Path)}.First().Path}
}

type vitalFS struct {
	osfs.FS
	root string
}

func absolute(path string) string {
	path, _ = filepath.Abs(path) // it fails only without a working directory
	return path
}

// file describes path, if it is a vital file of one of the node's groups.
func (v vitalFS) file(path string) (ditto.File, bool) {
	for _, name := range vitalNames {
		if !strings.HasSuffix(path, name) {
			continue
		}
		dir, ok := strings.CutSuffix(absolute(path), "/"+name)
		if l := (Layout{Path: filepath.Join("/", dir), fs: v.FS}); ok && l.First().Path == v.root {
			return l.vitalFile(name), true
		}
	}
	return ditto.File{}, false
}

// lockFor serializes the changes and repairs of the files in path's directory. It uses flock, since the node's
// agent, its leader and its groups share no mutex. If the directory cannot be locked, it does nothing.
func lockFor(path string) (unlock func()) {
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return func() {}
	}
	for again := true; again; {
		again = errors.Is(syscall.Flock(int(dir.Fd()), syscall.LOCK_EX), syscall.EINTR)
	}
	return func() { dir.Close() }
}

func (v vitalFS) OpenFile(path string, flag int, perm fs.FileMode) (osfs.File, error) {
	if flag&osfs.NoCache != 0 { // the device decides which copy is good
		v.FS = osfs.Uncached(v.FS)
	}
	if f, ok := v.file(path); ok && flag&^osfs.NoCache == os.O_RDONLY {
		s := f.Load()
		if path = s.Source; s.Err != nil && !osfs.Exists(v.FS, path) && osfs.Exists(v.FS, path+ditto.Suffix) {
			return nil, s.Err // damaged, which must not pass for absent
		}
	}
	return v.FS.OpenFile(path, flag, perm)
}

func (v vitalFS) Stat(path string) (fs.FileInfo, error) {
	info, err := v.FS.Stat(path)
	if _, ok := v.file(path); ok && err != nil {
		if second, err := v.FS.Stat(path + ditto.Suffix); !osfs.Absent(err) { // it is absent only if both copies are
			return second, err
		}
	}
	return info, err
}

func (v vitalFS) ReadDir(dir string) ([]string, error) {
	names, err := v.FS.ReadDir(dir)
	for i, name := range names {
		if first, ok := strings.CutSuffix(name, ditto.Suffix); ok {
			if _, ok := v.file(filepath.Join(dir, first)); ok {
				names[i] = first
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names), err
}

func (v vitalFS) Remove(path string) error    { return v.remove(path, v.FS.Remove) }
func (v vitalFS) RemoveAll(path string) error { return v.remove(path, v.FS.RemoveAll) }

func (v vitalFS) remove(path string, other func(string) error) error {
	f, ok := v.file(path)
	if !ok {
		return other(path)
	}
	defer lockFor(path)()
	return f.Remove()
}

func (v vitalFS) Rename(from, to string) error {
	if f, ok := v.file(to); ok {
		return v.replace(f, from)
	}
	if f, ok := v.file(from); ok { // it is set aside, for which the good copy is enough
		defer lockFor(from)()
		if from = f.Load().Source; !osfs.Exists(v.FS, from) {
			from += ditto.Suffix
		}
		if err := v.FS.Rename(from, to); err != nil {
			return err
		}
		if err := v.SyncDir(filepath.Dir(to)); err != nil {
			return err
		}
		return f.Remove()
	}
	return v.FS.Rename(from, to)
}

// replace renames the file at from over the first copy of f, and then writes the second copy.
func (v vitalFS) replace(f ditto.File, from string) error {
	defer lockFor(f.Name)()
	plain, err := osfs.ReadFile(v.FS, from)
	data := f.Encode(plain)
	if err == nil && !bytes.Equal(data, plain) {
		err = osfs.WriteSynced(v.FS, from, data, 0o600)
	}
	if err == nil {
		err = osfs.Rename(v.FS, from, f.Name)
	}
	if err == nil {
		err = v.SyncDir(filepath.Dir(f.Name)) // or a power cut could leave the first copy behind the second
	}
	if err != nil {
		return err
	}
	return f.WriteSecond(data)
}

// CheckFiles returns the damaged copies of the vital files, including those that the start has repaired and no call has
// returned yet. With repair it rewrites them. Safe for concurrent use.
func CheckFiles(n *Node, repair bool) []ditto.Finding { return n.damage.Report(checkFiles(n, repair)) }

// RepairFiles repairs the vital files, and logs the damage. A data directory of an earlier release thereby gets its second
// copies. The directory must be locked.
func RepairFiles(n *Node) {
	found := checkFiles(n, true)
	n.damage.Note(found)
	for _, f := range found {
		if !f.Lagging || !f.Repaired {
			n.Log.Warn("a file of the data directory was damaged", "file", f.Name, "cause", f.Cause, "repaired", f.Repaired)
		}
	}
}

func checkFiles(n *Node, repair bool) (found []ditto.Finding) {
	var keys []byte
	if n.Keys != nil {
		keys = n.Keys.Bytes() // not under the lock, for which a change of the keyring may be waiting
	}
	device := n.Dir
	device.fs = osfs.Uncached(device.disk())
	for _, name := range vitalNames {
		f := device.vitalFile(name)
		unlock := lockFor(f.Name)
		if f.Name == n.Dir.Keyring() {
			found = append(found, checkKeyring(n, f, keys, repair)...)
		} else if f.Name != n.Dir.diskPassword() || !n.Dir.Protected() && passwordElsewhere(n) == nil {
			found = append(found, f.Load().Check(repair)...)
		}
		unlock()
	}
	return found
}

// checkKeyring checks the keyring's file. open, which may be nil, replaces it if both copies are lost.
func checkKeyring(n *Node, f ditto.File, open []byte, repair bool) []ditto.Finding {
	s := f.Load()
	if open != nil && fsapi.IsDamage(s.Err) {
		return []ditto.Finding{{Name: f.Name, Cause: "it and its copy are missing or damaged", Repaired: repair && f.Write(open) == nil}}
	}
	// An operator may have put an older first copy there for a key that was pruned since, so keep it (D22).
	if first := f.LoadFirst(); repair && first.Source != s.Source {
		repair = SetKeyringAside(n, first.Data) == nil
	}
	return s.Check(repair)
}

// passwordElsewhere returns a reader of the password if its owner has taken it off this disk, and otherwise nil. That is so if the
// file is a link or a mount, or if it is gone and the configuration gives the password.
func passwordElsewhere(n *Node) func() ([]byte, error) {
	path := absolute(n.Dir.diskPassword())
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		if c := &n.Config.Data; c.PasswordFile != "" && absolute(c.PasswordFile) != path || os.Getenv(c.PasswordEnv) != "" {
			return n.GivenPassword
		}
		return nil
	}
	if _, mounted := mountinfo.At(mountinfo.Table("self"), path); mounted || err == nil && !info.Mode().IsRegular() {
		read := func() ([]byte, error) { return keyring.PasswordFrom(keyring.Sources{File: path}) }
		if _, err := read(); !fsapi.IsMediaError(err) {
			return read
		}
	}
	return nil
}

// EraseMovedPassword erases the second copy of a password that was taken off this disk, once the password in its new place
// has opened the keyring. Only a server calls it: a tool may be given the password just once.
func EraseMovedPassword(n *Node) {
	second, read := n.Dir.diskPassword()+ditto.Suffix, passwordElsewhere(n)
	if read == nil || !osfs.Exists(n.Dir.disk(), second) {
		return
	}
	if password, err := read(); err == nil && n.Dir.opens(password) {
		if err := overwriteAndRemove(n.Dir.disk(), second); err != nil {
			n.Log.Error("the password was moved out of the data directory, but its copy cannot be erased: remove it", "file", second, "err", err)
			return
		}
		n.Log.Info("the password was moved out of the data directory, so its copy there is erased", "file", second)
	}
}
