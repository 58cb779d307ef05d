package samba

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// account is the name of the Unix and Samba account that represents a Strake user. It is derived from the user's
// ID, so that it cannot collide with a local user or pass to a later Strake user of the same name.
type account string

func accountOf(u *api.SambaUser) account {
	sum := sha256.Sum256([]byte(u.ID))
	return account("strake-" + hex.EncodeToString(sum[:6]))
}

// mountPoint identifies one of an account's two mounts: for files, or for Time Machine backups.
type mountPoint struct {
	account
	backups bool
}

func (a account) mountPoints() []mountPoint { return []mountPoint{{a, false}, {a, true}} }

func (p mountPoint) dir() string {
	if p.backups {
		return filepath.Join(mountsDir, string(p.account)+backupsSuffix)
	}
	return filepath.Join(mountsDir, string(p.account))
}

// accountComment is the GECOS prefix that marks this package's accounts. No other account is ever changed.
const accountComment = "Strake SMB user "

var (
	accountName = regexp.MustCompile(`^strake-[0-9a-f]{12}$`)
	// userName matches the names that SMB clients send unchanged and that the username map takes literally.
	userName = regexp.MustCompile(`^[\pL\p{Nd}_][\pL\pM\p{Nd}._-]*$`)
	ntHash   = regexp.MustCompile(`^[0-9A-Fa-f]{32}$`)
)

// ids holds the user and group ID of an account.
type ids struct{ uid, gid uint32 }

// ownAccounts returns the accounts in /etc/passwd that this package has created.
func ownAccounts() (map[account]ids, error) {
	text, err := os.ReadFile("/etc/passwd")
	own := map[account]ids{}
	for line := range strings.Lines(string(text)) {
		f := strings.Split(line, ":")
		if len(f) < 5 || !accountName.MatchString(f[0]) || !strings.HasPrefix(f[4], accountComment) {
			continue
		}
		uid, uidErr := strconv.ParseUint(f[2], 10, 32)
		gid, gidErr := strconv.ParseUint(f[3], 10, 32)
		if uidErr == nil && gidErr == nil {
			own[account(f[0])] = ids{uint32(uid), uint32(gid)}
		}
	}
	return own, err
}

// addAccount creates a Unix system account that cannot log in.
func addAccount(ctx context.Context, a account, name string) (ids, error) {
	_, err := run(ctx, "useradd", "--system", "--user-group", "--no-create-home", "--home-dir", "/nonexistent",
		"--shell", "/usr/sbin/nologin", "--comment", accountComment+name, string(a))
	if err != nil {
		return ids{}, err
	}
	own, err := ownAccounts()
	if _, ok := own[a]; !ok && err == nil {
		err = fsapi.Errorf(fsapi.NotSupported, "useradd did not put the account %s into /etc/passwd", a)
	}
	return own[a], err
}

// hashes returns the NT hashes of all Samba users, keyed by lower-case name.
func (s Samba) hashes(ctx context.Context) (map[string]string, error) {
	out, err := run(ctx, "pdbedit", "-s", s.Conf, "--list", "--smbpasswd-style")
	all := map[string]string{}
	for line := range strings.Lines(out) {
		if f := strings.Split(line, ":"); len(f) >= 6 {
			all[strings.ToLower(f[0])] = f[3]
		}
	}
	return all, err
}

// addHash adds an account to Samba. It passes the hash in a file, because command lines are visible to all users.
func (s Samba) addHash(ctx context.Context, a account, uid uint32, hash string) error {
	dir, err := os.MkdirTemp(mountsDir, ".import")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	name := filepath.Join(dir, "smbpasswd")
	line := fmt.Sprintf("%s:%d:%s:%s:[UX         ]:LCT-%08X:\n", a, uid, strings.Repeat("X", 32), strings.ToUpper(hash), time.Now().Unix())
	if err := os.WriteFile(name, []byte(line), 0o600); err != nil {
		return err
	}
	if _, err := run(ctx, "pdbedit", "-s", s.Conf, "--import=smbpasswd:"+name); err != nil {
		return err
	}
	all, err := s.hashes(ctx) // pdbedit reports success for an account that it skipped
	if err == nil && !strings.EqualFold(all[string(a)], hash) {
		err = fsapi.Errorf(fsapi.IO, "pdbedit did not add the account %s", a)
	}
	return err
}

// dropHash removes an account from Samba.
func (s Samba) dropHash(ctx context.Context, a account) error {
	_, err := run(ctx, "pdbedit", "-s", s.Conf, "--delete", "--user", string(a))
	return err
}

// disconnect closes an account's SMB connections, since Samba checks the password only when a client connects.
func (s Samba) disconnect(ctx context.Context, uid uint32) error {
	out, err := run(ctx, "smbstatus", "-s", s.Conf, "--processes", "--numeric")
	for line := range strings.Lines(out) {
		if f := strings.Fields(line); len(f) > 2 && f[1] == strconv.FormatUint(uint64(uid), 10) {
			_, _ = run(ctx, "smbcontrol", "-s", s.Conf, f[0], "shutdown") // the process may have exited
		}
	}
	return err
}

// Person is a user of Strake, and whether Samba can serve them.
type Person struct {
	Name     string `json:"name"`
	Obstacle string `json:"obstacle,omitempty"` // why the user cannot connect; empty if they can
}

// People reports, for each of users, whether Samba can serve them.
func (s Samba) People(ctx context.Context, users []api.SambaUser) ([]Person, error) {
	hashes, err := s.hashes(ctx)
	return people(users, hashes), err
}

// people returns one entry for each of users, in the same order. hashes is the result of Samba.hashes.
func people(users []api.SambaUser, hashes map[string]string) []Person {
	list := make([]Person, len(users))
	for i, u := range users {
		_, taken := hashes[strings.ToLower(u.Name)]
		p := Person{Name: u.Name}
		switch {
		case !userName.MatchString(u.Name):
			p.Obstacle = "SMB cannot carry this name: it takes letters, digits and . _ -"
		case taken:
			p.Obstacle = "Samba has an account of this name already, which is left alone: 'smbpasswd -x " + u.Name + "' removes it"
		case slices.ContainsFunc(users[:i], func(o api.SambaUser) bool { return strings.EqualFold(o.Name, u.Name) }):
			p.Obstacle = "SMB cannot tell this name from that of an older user, which differs only in case"
		case u.SecondFactor && u.NTHash == "":
			p.Obstacle = "has a second factor, and needs an app password named SMB: the console makes one, under Devices"
		case !ntHash.MatchString(u.NTHash):
			p.Obstacle = "must first sign in to the console with their password, or get one by 'strake user passwd " + u.Name + "'"
		}
		list[i] = p
	}
	return list
}

// removeAccount deletes a Unix account and its mount points. The caller must have stopped its mounts.
func removeAccount(ctx context.Context, a account) error {
	for _, p := range a.mountPoints() {
		_ = os.Remove(p.dir()) // a dead mount blocks this until the next boot, but gives no access
	}
	_, err := run(ctx, "userdel", string(a))
	return err
}

// Remove undoes Configure and Follow. It returns fsapi.Busy while Follow runs.
func (s Samba) Remove(ctx context.Context) error {
	lock, err := lockMounts()
	if err != nil {
		return err
	}
	defer lock.Close()
	f := &follower{Samba: s}
	if err := f.reconcile(ctx, nil); err != nil {
		return err
	}
	if err := s.Configure(ctx, ""); err != nil {
		return err
	}
	if info, err := os.Stat(s.ownMap()); err == nil && info.Size() == 0 {
		return os.Remove(s.ownMap())
	}
	return nil
}

// lockMounts keeps other processes from changing the accounts and mounts.
func lockMounts() (io.Closer, error) {
	if err := os.MkdirAll(mountsDir, 0o711); err != nil {
		return nil, err
	}
	if err := os.Chmod(mountsDir, 0o711); err != nil {
		return nil, err
	}
	lock, err := osfs.OS{}.Lock(filepath.Join(mountsDir, ".lock"))
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Busy, "another 'strake samba enable' is running: stop it first (%w)", err)
	}
	return lock, nil
}
