package datadir

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/sdnotify"
	"github.com/strakefs/strake/internal/core/shell"
)

// A protected data directory keeps its password file in a tmpfs. The password survives a restart of the server,
// but not a reboot. After a reboot the directory is locked until 'strake key unlock' supplies the password.

const (
	memoryMount    = "/dev/shm"
	unlockInterval = 200 * time.Millisecond // how often a locked server polls for its password
)

// ErrLocked is in the error of opening a locked data directory, if nothing else could open its keyring.
var ErrLocked = errors.New("the store is locked")

func (l Layout) marker() string       { return filepath.Join(l.Path, "protected") }
func (l Layout) diskPassword() string { return filepath.Join(l.Path, "password") }

// memoryPassword depends on the real path of the data directory, so that a copy of it is locked.
func (l Layout) memoryPassword() string {
	path := absolute(l.Path)
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		path = resolved
	}
	sum := sha256.Sum256([]byte(path))
	return fmt.Sprintf("%s/strake-%x/password", memoryMount, sum[:12])
}

// Password is the file with the password that Strake keeps itself: in the data directory, or in memory if that is protected.
func (l Layout) Password() string {
	if l.Protected() {
		return l.memoryPassword()
	}
	return l.diskPassword()
}

// Protected reports whether the password must stay off the disk. After an I/O error it assumes so.
func (l Layout) Protected() bool { return osfs.MayExist(l.FS(), l.marker()) }

// Locked reports whether the data directory is protected, and has not been given its password since the machine started.
func (l Layout) Locked() bool { return l.Protected() && !osfs.Exists(osfs.OS{}, l.memoryPassword()) }

// UnlockAdvice is the next step for a locked data directory.
func (l Layout) UnlockAdvice() string {
	return "give its password with " + shell.Inline("strake key unlock --data %s", l.First().Path)
}

// owner returns the server's uid: that of the marker file's owner, or else of this process.
func (l Layout) owner() int {
	var st syscall.Stat_t
	if syscall.Stat(l.marker(), &st) != nil && syscall.Stat(l.marker()+ditto.Suffix, &st) != nil {
		return os.Geteuid()
	}
	return int(st.Uid)
}

// makeMemoryDir creates the directory of memoryPassword. Its parent is world-writable, so an existing directory
// is accepted only if it is private to the server's user.
func (l Layout) makeMemoryDir() error {
	at, _ := filepath.EvalSymlinks(memoryMount) // after an error, at matches no mount
	if m, _ := mountinfo.At(mountinfo.Table("self"), at); m.Type != "tmpfs" {
		return fsapi.Errorf(fsapi.NotSupported, "this machine cannot keep the password in memory, as %s is not a tmpfs: "+
			"encrypt the disk, or use a key file on other storage (docs/guides/keys.md)", memoryMount)
	}
	dir := filepath.Dir(l.memoryPassword())
	err := os.Mkdir(dir, 0o700)
	if err == nil {
		err = os.Lchown(dir, l.owner(), -1)
	}
	var st syscall.Stat_t
	if err == nil || errors.Is(err, os.ErrExist) {
		err = syscall.Lstat(dir, &st)
	}
	if err == nil && (int(st.Uid) != l.owner() || st.Mode&(syscall.S_IFMT|0o777) != syscall.S_IFDIR|0o700) {
		return fsapi.Errorf(fsapi.NotPermitted, "%s is not a private directory of the server's user, and must not get the password: remove it", dir)
	}
	return fsapi.Wrap(fsapi.IO, err, "make a directory for the password")
}

// StoredPassword is the content of Layout.Password on its way to another node. At most one field is set.
// Earlier releases ignore Memory, so they never write it to a disk.
type StoredPassword struct {
	Disk, Memory []byte
}

// ReadPassword returns the zero value if Strake keeps no password here.
func (l Layout) ReadPassword(fs osfs.FS) (StoredPassword, error) {
	if _, err := l.FS().Stat(l.marker()); err != nil && !osfs.Absent(err) {
		return StoredPassword{}, fsapi.Wrap(fsapi.IO, err, "look for the password")
	}
	text, err := osfs.ReadFile(fs, l.Password())
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return StoredPassword{}, fsapi.Wrap(fsapi.IO, err, "read the password")
	}
	if l.Protected() {
		return StoredPassword{Memory: text}, nil
	}
	return StoredPassword{Disk: text}, nil
}

// WritePassword stores p durably, and protects the data directory or ends its protection to match. It does nothing with
// the zero value. A password that is on the disk stays there until EraseDiskPassword.
func (l Layout) WritePassword(fs osfs.FS, p StoredPassword) (err error) {
	if len(p.Disk)+len(p.Memory) == 0 {
		return nil
	}
	if err := osfs.MkdirSynced(fs, l.Path, 0o700); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "make "+l.Path)
	}
	if len(p.Memory) == 0 {
		if err := osfs.ReplaceFile(fs, l.diskPassword(), p.Disk, 0o600); err != nil {
			return fsapi.Wrap(fsapi.IO, err, "write "+l.diskPassword())
		}
		return l.Unprotect(fs)
	}
	if err := l.makeMemoryDir(); err != nil {
		return err
	}
	if err = osfs.ReplaceFile(fs, l.memoryPassword(), p.Memory, 0o600); err == nil {
		err = os.Lchown(l.memoryPassword(), l.owner(), -1)
	}
	if err == nil && !osfs.Exists(l.FS(), l.marker()) {
		err = osfs.ReplaceFile(fs, l.marker(), []byte("The password is not on this disk. 'strake key unlock' asks for it.\n"), 0o600)
	}
	return fsapi.Wrap(fsapi.IO, err, "keep the password in memory")
}

// Unprotect forgets the password in memory, and makes Layout.Password the file in the data directory again.
func (l Layout) Unprotect(fs osfs.FS) error {
	if !l.Protected() {
		return nil
	}
	err := fs.Remove(l.marker())
	if err == nil {
		err = errors.Join(fs.SyncDir(l.Path), fs.RemoveAll(filepath.Dir(l.memoryPassword())))
	}
	return fsapi.Wrap(fsapi.IO, err, "end the protection of "+l.Path)
}

// EraseDiskPassword overwrites and removes the password files in a protected data directory, including those in
// subdirectories that were set aside. Old keyrings that such a password opens are first rewrapped with the
// password in memory. The keyring in use must be wrapped with that already.
func (l Layout) EraseDiskPassword(ctx context.Context, fs osfs.FS) error {
	fresh, err := keyring.PasswordFrom(keyring.Sources{FS: fs, File: l.memoryPassword()})
	if err != nil {
		return err
	}
	defer clear(fresh)
	numbers, err := GroupNumbers(l.Groups())
	for _, number := range numbers {
		if at := l.Group(number); !at.hasPassword() {
			err = errors.Join(err, eraseIn(ctx, fs, at, fresh, false))
		}
	}
	if err != nil {
		return err
	}
	return eraseIn(ctx, fs, l, fresh, false)
}

// eraseIn does the work of EraseDiskPassword in one directory. fresh is the new password, and aside is true
// within a directory that was set aside.
func eraseIn(ctx context.Context, fs osfs.FS, l Layout, fresh []byte, aside bool) error {
	names, err := fs.ReadDir(l.Path)
	if errors.Is(err, syscall.ENOTDIR) {
		return nil
	}
	old, unusable := keyring.PasswordFrom(keyring.Sources{FS: fs, File: l.diskPassword()})
	if unusable != nil {
		old, unusable = keyring.PasswordFrom(keyring.Sources{FS: fs, File: l.First().diskPassword()})
	}
	defer clear(old)
	for _, name := range names {
		switch path := filepath.Join(l.Path, name); {
		case strings.HasPrefix(name, "before"), aside && (name == "groups" || filepath.Base(l.Path) == "groups"):
			err = errors.Join(err, eraseIn(ctx, fs, Layout{Path: path}, fresh, true))
		case unusable == nil && (strings.HasPrefix(name, "keyring.") && (aside || !strings.HasSuffix(name, ".tmp")) || aside && name == "keyring"):
			if keys, openErr := keyring.OpenWith(ctx, fs, path, keyring.Password(old, keyring.Params{})); openErr == nil {
				err = errors.Join(err, keys.Wrap(ctx, keyring.Password(fresh, keyring.DefaultParams)), keys.Close())
			}
		}
	}
	if err == nil {
		err = erasePasswordFiles(l)
	}
	return fsapi.Wrap(fsapi.IO, err, "erase the old password in "+l.Path)
}

func erasePasswordFiles(l Layout) error {
	defer lockFor(l.diskPassword())()
	names, err := osfs.OS{}.ReadDir(l.Path) // Layout.FS hides the second copy
	// The first three names exist only after a crash.
	for _, name := range []string{"password.tmp", "password.next", ditto.TempName("password"), "password" + ditto.Suffix, "password"} {
		if err == nil && slices.Contains(names, name) {
			err = overwriteAndRemove(osfs.OS{}, filepath.Join(l.Path, name))
		}
	}
	return err
}

// overwriteAndRemove destroys a small file as far as the file system and the disk write in place. A symlink is only removed.
func overwriteAndRemove(fs osfs.FS, path string) error {
	if st, err := os.Lstat(path); err == nil && st.Mode().IsRegular() {
		f, err := fs.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		_, err = f.Write(make([]byte, st.Size()))
		if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
			return err
		}
	}
	if err := fs.Remove(path); err != nil {
		return err
	}
	return fs.SyncDir(filepath.Dir(path))
}

// Unlock gives a protected data directory its password, whether or not its server runs. fsapi.Unauthorized if that
// does not open the keyring.
func (l Layout) Unlock(ctx context.Context, password []byte) error {
	if err := l.checkPassword(ctx, password); err != nil {
		return err
	}
	return l.WritePassword(l.FS(), StoredPassword{Memory: password})
}

// Protect moves the password that Strake keeps into memory, and changes it to fresh. After a crash, fresh or the
// password that is still on the disk opens the keyring. The caller renews the keyring's copies, and calls EraseDiskPassword.
func Protect(n *Node, fresh []byte) error {
	old, err := keyring.PasswordFrom(keyring.Sources{FS: n.FS, File: n.Dir.Password()})
	if err != nil {
		return err
	}
	defer clear(old)
	if !n.Dir.Protected() && bytes.Equal(bytes.TrimSpace(old), bytes.TrimSpace(fresh)) {
		return fsapi.Errorf(fsapi.Invalid, "this password has been on the disk: choose another")
	}
	if err := n.Dir.WritePassword(n.FS, StoredPassword{Memory: old}); err != nil {
		return err
	}
	return n.Keys.ChangePasswordFile(n.KeyFS, n.Dir.Password(), old, fresh, keyring.DefaultParams)
}

// prepareProtected handles a locked data directory before its keyring is opened. If nothing else can open the
// keyring, it returns ErrLocked or, with wait, blocks until the directory is unlocked or ctx ends.
func prepareProtected(ctx context.Context, n *Node, wait bool) error {
	dir := PasswordDir(n)
	if !dir.Protected() {
		return nil
	}
	err := dir.makeMemoryDir()
	if given, _ := n.GivenPassword(); given != nil || n.Config.Keys.File != "" || len(n.Config.KMS) > 0 || !dir.Locked() {
		return nil
	}
	if left, _ := keyring.PasswordFrom(keyring.Sources{FS: n.FS, File: dir.diskPassword()}); left != nil && dir.Unlock(ctx, left) == nil {
		n.Log.Warn("'strake key protect' was interrupted, and the old password on the disk still opens the store: run it again")
		return nil
	}
	switch {
	case n.PasswordPrompt != nil:
		return nil
	case err != nil:
		return err
	case !wait:
		return fsapi.Errorf(fsapi.Unauthorized, "%w: %s", ErrLocked, dir.UnlockAdvice())
	}
	n.Log.Warn(ErrLocked.Error() + ": " + dir.UnlockAdvice())
	sdnotify.Notify("STATUS=locked: run 'strake key unlock'")
	defer sdnotify.Notify("STATUS=")
	return AwaitPassword(ctx, n)
}

// AwaitPassword returns when the data directory is not locked, or with fsapi.Interrupted when ctx ends.
func AwaitPassword(ctx context.Context, n *Node) error {
	for PasswordDir(n).Locked() {
		if err := clock.Sleep(ctx, n.Clock, unlockInterval); err != nil {
			return fsapi.Wrap(fsapi.Interrupted, err, "wait for the password")
		}
	}
	return nil
}
