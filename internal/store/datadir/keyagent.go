package datadir

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// All metadata groups have group 0's master key, and a node keeps one password for them, in group 0's directory (D31).
// A group of an earlier release has a password file of its own until its keyring is resealed.

// SharedKeys is what the leader of group 0 sends to the voters of further groups. Other nodes get the zero value.
type SharedKeys struct {
	Master   *keyring.Master `json:"master,omitempty"`
	Password StoredPassword  `json:"password,omitzero"`
	Secret   []byte          `json:"secret,omitempty"` // see ClusterSecret
	// Reseal, if not 0, asks the node to seal the keyring of this group, which it leads, with Master. A group
	// never reseals on its own initiative, since the node's master key may be outdated.
	Reseal uint32 `json:"reseal,omitempty"`
	Flush  bool   `json:"flush,omitempty"` // the call fails unless that keyring has reached the drives
}

// KeyAgent keeps a node's SharedKeys in memory. The zero value is ready, and safe for concurrent use.
type KeyAgent struct {
	Cache keyring.KeyCache // for the node's password

	keys    atomic.Pointer[SharedKeys]
	leaders sync.Map   // group number to the reseal function that Lead has registered
	files   sync.Mutex // held while password files are changed
}

// current returns the keys that the node received last. a may be nil.
func (a *KeyAgent) current() SharedKeys {
	if a == nil || a.keys.Load() == nil {
		return SharedKeys{}
	}
	return *a.keys.Load()
}

// ClusterSecret returns 32 bytes that are equal in all groups and never change, to seal what group 0 publishes. In a further
// group it is nil until the leader of group 0 has sent it, after each start of the node.
func ClusterSecret(n *Node) []byte {
	if n.Config.Group != 0 {
		return n.KeyAgent.current().Secret
	}
	m := hmac.New(sha256.New, n.Keys.StoreKey())
	m.Write([]byte("strake cluster secret v1"))
	return m.Sum(nil)
}

// Lead registers reseal as the handler of SharedKeys.Reseal for a group that this node leads. Calls of reseal do
// not overlap. Lead returns when ctx has ended and no call is running.
func (a *KeyAgent) Lead(ctx context.Context, group uint32, reseal func(context.Context, SharedKeys) error) {
	running := make(chan struct{}, 1)
	a.leaders.Store(group, func(call context.Context, k SharedKeys) error {
		call, cancel := context.WithCancel(call)
		defer cancel()
		defer context.AfterFunc(ctx, cancel)()
		select {
		case running <- struct{}{}:
			defer func() { <-running }()
			return reseal(call, k)
		case <-call.Done():
			return ErrNoLeader
		}
	})
	<-ctx.Done()
	a.leaders.Delete(group)
	running <- struct{}{}
}

// ErrNoLeader says that a group's keyring cannot be resealed now.
var ErrNoLeader = fsapi.Errorf(fsapi.NoDevice, "it has no leader")

// Receive handles keys that the leader of group 0 has sent to this node. It returns ErrNoLeader if they ask to
// reseal a group that the node does not lead.
func (a *KeyAgent) Receive(ctx context.Context, n *Node, k SharedKeys) error {
	if k.Reseal == 0 {
		a.keys.Store(&k)
		return a.StorePassword(ctx, n)
	}
	if reseal, ok := a.leaders.Load(k.Reseal); ok && k.Master != nil {
		a.keys.Store(&k)
		return reseal.(func(context.Context, SharedKeys) error)(ctx, k)
	}
	return ErrNoLeader
}

// StorePassword gives a node that has a keyring its password file, with which it starts while group 0 has no leader.
// It erases the groups' own password files that are no longer needed. n may be of any group.
func (a *KeyAgent) StorePassword(ctx context.Context, n *Node) (err error) {
	a.files.Lock()
	defer a.files.Unlock()
	k, first := a.current(), n.Dir.First()
	if k.Master == nil {
		return nil
	}
	groups := first.groupsWithKeys()
	if len(groups) > 0 && !first.hasKeys() { // a voter of group 0 gets it together with that keyring
		if has, _ := first.ReadPassword(n.FS); !slices.Equal(has.Disk, k.Password.Disk) || !slices.Equal(has.Memory, k.Password.Memory) {
			err = first.WritePassword(n.FS, k.Password)
		}
		if err == nil && len(k.Password.Memory) > 0 {
			err = first.EraseDiskPassword(ctx, n.FS)
		}
	}
	for _, at := range groups {
		if err == nil && at.hasPassword() && opens(ctx, at, k.Master.KEK()) {
			err = eraseGroupPassword(ctx, n, at, k.Master)
		}
	}
	return err
}

// eraseGroupPassword erases a group's own password if the node's opens its keyring. It first reseals the keyrings that
// were set aside, which may have keys that no other has (D22).
func eraseGroupPassword(ctx context.Context, n *Node, at Layout, m *keyring.Master) error {
	keks, err := wrappingKEKs(n, savedPasswords(n, at.First()), func(w keyring.Wrapper) keyring.Wrapper { return w })
	if err != nil || !opens(ctx, at, keks...) {
		return err
	}
	names, err := n.FS.ReadDir(at.Path)
	for _, name := range names {
		if !strings.HasPrefix(name, "keyring.before-") && !strings.HasPrefix(name, "keyring.found-") {
			continue
		}
		if keys, openErr := keyring.OpenWith(ctx, n.FS, filepath.Join(at.Path, name), savedPasswords(n, at)...); openErr == nil {
			_, failed := keys.Reseal(m)
			err = errors.Join(err, failed, keys.Close())
		}
	}
	if err == nil {
		err = erasePasswordFiles(at)
	}
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "erase the password in "+at.Path)
	}
	return at.Unprotect(n.FS)
}

// ForgetPassword removes the password of a group whose keyring is gone from l, and the node's if no other keyring is left.
func (a *KeyAgent) ForgetPassword(l Layout) (err error) {
	a.files.Lock()
	defer a.files.Unlock()
	for _, at := range []Layout{l, l.First()} {
		if !at.hasPassword() || at.hasKeys() {
			continue
		}
		numbers, listErr := GroupNumbers(at.Groups())
		if listErr != nil { // a group may still need the password
			err = errors.Join(err, listErr)
			continue
		}
		if !slices.ContainsFunc(numbers, func(number uint32) bool { return at.Group(number).hasKeys() }) {
			fs := l.FS()
			err = errors.Join(err, at.Unprotect(fs), fs.RemoveAll(at.diskPassword()), fs.SyncDir(at.Path))
		}
	}
	return fsapi.Wrap(fsapi.IO, err, "remove the password")
}

// CopyPassword copies n's password into the directory of a keyring that is put aside, unless it must stay off the disk.
func CopyPassword(n *Node, to string) error {
	from := PasswordDir(n)
	p, err := from.ReadPassword(n.FS)
	if !n.Dir.hasKeys() || passwordElsewhere(&Node{Config: n.Config, Dir: from}) != nil {
		return nil
	}
	if err != nil {
		return err
	}
	return Layout{Path: to}.WritePassword(n.FS, StoredPassword{Disk: p.Disk})
}

// PasswordDir returns the directory whose Layout.Password opens n's keyring.
func PasswordDir(n *Node) Layout {
	if n.Config.Group != 0 && !n.Dir.hasPassword() && n.Dir.First().hasPassword() {
		return n.Dir.First()
	}
	return n.Dir
}

func (l Layout) hasPassword() bool { return l.Protected() || osfs.MayExist(l.FS(), l.diskPassword()) }

// hasKeys reports whether the directory has a keyring. After an error it assumes so.
func (l Layout) hasKeys() bool {
	made, err := l.Exists(l.FS())
	return made || err != nil
}

func (l Layout) groupsWithKeys() (list []Layout) {
	numbers, _ := GroupNumbers(l.Groups()) // the node reports that it cannot read its parts
	for _, number := range numbers {
		if at := l.Group(number); at.hasKeys() {
			list = append(list, at)
		}
	}
	return list
}

func opens(ctx context.Context, at Layout, keks ...keyring.KEK) bool {
	keys, err := keyring.OpenWith(ctx, at.FS(), at.Keyring(), keks...)
	return err == nil && keys.Close() == nil
}

// savedPasswords returns the password of a directory, and the next one if a change is under way or was interrupted.
// keyring.PasswordFile would finish that change, which is up to the directory's own group.
func savedPasswords(n *Node, at Layout) (keks []keyring.KEK) {
	for _, path := range []string{at.Password(), at.Password() + ".next"} {
		if text, err := keyring.PasswordFrom(keyring.Sources{FS: n.FS, File: path}); err == nil {
			keks = append(keks, n.KeyCache.Password(text))
		}
	}
	return keks
}

// nodePasswords returns the passwords that a further group has from its node.
func nodePasswords(n *Node) []keyring.KEK {
	if n.Config.Group == 0 {
		return nil
	}
	if p := n.KeyAgent.current().Password; len(p.Disk)+len(p.Memory) > 0 {
		return []keyring.KEK{n.KeyCache.Password(slices.Concat(p.Disk, p.Memory))}
	}
	return savedPasswords(n, n.Dir.First())
}

// withMaster adds group 0's master key to the keys of a further group: from memory, or from group 0's keyring.
func withMaster(n *Node, keks []keyring.KEK) []keyring.KEK {
	if m := n.KeyAgent.current().Master; m != nil {
		return append([]keyring.KEK{m.KEK()}, keks...)
	}
	stored := keyring.MasterFunc(func(ctx context.Context) *keyring.Master {
		first, own := n.Dir.First(), savedPasswords(n, n.Dir.First())
		if len(own) == 0 && n.PasswordPrompt != nil {
			own = append(own, n.PasswordPrompt)
		}
		own, _ = wrappingKEKs(n, own, func(w keyring.Wrapper) keyring.Wrapper { return w }) // making keks has not failed
		keys, err := keyring.OpenWith(ctx, n.FS, first.Keyring(), own...)
		if err != nil {
			return nil // trying the group's own keys yields the error to report
		}
		defer func() { _ = keys.Close() }() // it only wipes
		return keys.Master()
	})
	if n.PasswordPrompt != nil { // prompt for the current password, which is group 0's
		return append([]keyring.KEK{stored}, keks...)
	}
	return append(keks, stored)
}

// newGroupKeyring creates the keyring of a further group, as soon as the node has the master key.
func newGroupKeyring(ctx context.Context, n *Node) (*keyring.Keyring, error) {
	for {
		if m := n.KeyAgent.current().Master; m != nil {
			return m.Create(n.KeyFS, n.Dir.Keyring())
		}
		if err := clock.Sleep(ctx, n.Clock, unlockInterval); err != nil {
			return nil, fsapi.Wrap(fsapi.Interrupted, err, "wait for the master key")
		}
	}
}

// CheckKeyring fails unless the node could open a wrapped keyring after a restart, without another node. For a further
// group it returns fsapi.NoDevice if the node is still to get its password.
func CheckKeyring(ctx context.Context, n *Node, data []byte) error {
	waits := n.Config.Group != 0 && n.KeyAgent.current().Master == nil && !n.Dir.hasPassword()
	keks, err := wrappingKEKs(n, passwords(n), func(w keyring.Wrapper) keyring.Wrapper { return w })
	if err != nil {
		return err
	}
	keys, err := keyring.ParseWith(ctx, data, keks...)
	if err == nil {
		return keys.Close()
	}
	if given, _ := n.GivenPassword(); waits && given == nil {
		return fsapi.Errorf(fsapi.NoDevice, "the leader of group 0 has not sent the password yet (%v)", err)
	}
	return fsapi.Errorf(fsapi.Unauthorized, "give its server what the leader opens them with, such as --password-file, and start it again (%w)", err)
}
