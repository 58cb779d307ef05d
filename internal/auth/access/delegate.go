package access

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"sync/atomic"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// delegation is the JSON form of a principal's current rights in one volume. Only the first metadata group
// stores users and tokens, so its leader sends this to the leader of the group that has the volume.
type delegation struct {
	Volume     string              `json:"volume"` // as policies name it
	Origin     string              `json:"origin"`
	Role       Role                `json:"role,omitempty"`
	Dir        fsapi.Ino           `json:"dir,omitempty"`
	User       *iam.Portable       `json:"user,omitempty"`
	Conditions map[string][]string `json:"conditions,omitempty"`

	PreviousVersions bool `json:"previous_versions,omitempty"`
}

// Delegate encodes the principal's grant g for Delegated. The caller must have checked Grant.Within.
func Delegate(who *Principal, g *Grant, volume string) []byte {
	d := delegation{Origin: g.Origin, Role: g.Role, Dir: g.Dir, PreviousVersions: who.PreviousVersions}
	if g.User != nil {
		d.Volume, d.User, d.Conditions = volume, g.User.Portable(), who.Conditions
	}
	b, err := json.Marshal(&d)
	if err != nil {
		panic(err) // strings, numbers and clock readings can always be encoded
	}
	return b
}

// Delegated decodes the result of Delegate into a principal and the volume name that policies use, or returns
// fsapi.Invalid. The credential never fails: the delegating server enforces a revocation by closing the
// connections.
func Delegated(b []byte) (who *Principal, volume string, err error) {
	var d delegation
	if err := json.Unmarshal(b, &d); err != nil {
		return nil, "", fsapi.Wrap(fsapi.Invalid, err, "read the rights of a client")
	}
	g := Grant{Origin: d.Origin, Role: d.Role, Dir: d.Dir}
	if d.User != nil {
		if g.User, err = d.User.Identity(); err != nil {
			return nil, "", err
		}
	}
	return &Principal{Credential: Fixed(g), Conditions: d.Conditions, PreviousVersions: d.PreviousVersions}, d.Volume, nil
}

// ErrChanged is the cause with which HoldAsIs cancels a hold whose credential is still valid.
var ErrChanged = errors.New("the rights of the client have changed")

// HoldAsIs is like Hold, for a connection whose peer caches what g allows, as a mount does. The hold also ends
// when the grant changes, or when a rename of the volume affects it. Revoked then returns an error that wraps
// ErrChanged.
func (c *Checker) HoldAsIs(ctx context.Context, who *Principal, g *Grant, volume string, nameNow func() string) (held context.Context, done func()) {
	was := Delegate(who, g, volume)
	var same atomic.Pointer[Grant] // the last grant found to be equivalent to g
	same.Store(g)
	return c.HoldWhile(ctx, who, func(_ context.Context, now *Grant) error {
		name := nameNow()
		if (now != same.Load() || name != volume) && !bytes.Equal(was, Delegate(who, now, name)) {
			return fsapi.Errorf(fsapi.Access, "%w", ErrChanged)
		}
		same.Store(now)
		return nil
	})
}

// StandaloneView returns a view for a caller that has no Checker. If the grant has a user, the volume must not be the
// default one.
func StandaloneView(who *Principal, fs vfs.FS, volume string) *View {
	return New(oneVolume{fs, volume}, "").View(who, fs, volume)
}

// oneVolume implements Volumes.
type oneVolume struct {
	fs   vfs.FS
	name string
}

// Volume implements Volumes.
func (o oneVolume) Volume(name string) (vfs.FS, string, error) {
	if name != o.name {
		return nil, "", fsapi.Errorf(fsapi.NotExist, "there is no volume %s", name)
	}
	return o.fs, o.name, nil
}

// SessionView returns a view for a mount session, which reads the volume's buckets directly from fs. Using
// Volumes would deadlock: after a failover or a move it blocks until sessions have reclaimed their files, and
// they reclaim them through this view.
func (c *Checker) SessionView(who *Principal, fs vfs.FS, volume string) *View {
	own := New(sessionVolumes{oneVolume{fs, volume}, c}, c.defaultVolume)
	own.users, own.serverUid, own.umask, own.nameLocks = c.users, c.serverUid, c.umask, c.nameLocks
	return own.View(who, fs, volume)
}

// sessionVolumes implements Volumes. It returns the session's volume directly, and looks up all others.
type sessionVolumes struct {
	own    oneVolume
	others *Checker
}

// Volume implements Volumes.
func (o sessionVolumes) Volume(name string) (vfs.FS, string, error) {
	if name == o.own.name || name == "" && o.others.isDefault(o.own.name) {
		return o.own.fs, o.own.name, nil
	}
	return o.others.volumes.Volume(name)
}
