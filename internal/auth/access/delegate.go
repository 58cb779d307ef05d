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

// delegation is what a principal may do in one volume at one moment, in JSON. The leader of the
// first metadata group, which has the users and tokens, sends it to that of a further group.
type delegation struct {
	Volume     string              `json:"volume"` // as policies name it
	Origin     string              `json:"origin"`
	Role       Role                `json:"role,omitempty"`
	Dir        fsapi.Ino           `json:"dir,omitempty"`
	User       *iam.Portable       `json:"user,omitempty"`
	Conditions map[string][]string `json:"conditions,omitempty"`

	PreviousVersions bool `json:"previous_versions,omitempty"`
}

// Delegate describes g, a grant of who, for Delegated. The caller has checked Grant.Within.
func Delegate(who *Principal, g *Grant, volume string) []byte {
	d := delegation{Origin: g.Origin, Role: g.Role, Dir: g.Dir, PreviousVersions: who.PreviousVersions}
	if g.User != nil {
		d.Volume, d.User, d.Conditions = volume, g.User.Portable(), who.Conditions
	}
	b, err := json.Marshal(&d)
	if err != nil {
		panic(err) // it has only strings, numbers and a time of the clock
	}
	return b
}

// Delegated is the principal that Delegate described, and the name that policies have for its
// volume: fsapi.Invalid. It is never revoked: the server that delegated ends its connections.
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

// ErrChanged is why HoldAsIs ends a hold whose credential is still valid.
var ErrChanged = errors.New("the rights of the client have changed")

// HoldAsIs is Hold for a connection whose other end remembers what the grant g allows, as a mount
// does in its cache. It also ends when the grant or the name of the volume changes what is allowed:
// Revoked then wraps ErrChanged.
func (c *Checker) HoldAsIs(ctx context.Context, who *Principal, g *Grant, volume string, nameNow func() string) (held context.Context, done func()) {
	was := Delegate(who, g, volume)
	var same atomic.Pointer[Grant] // the last grant that was found to be as g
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

// Alone is the view of a volume that is not the default one, or of any volume for a grant without
// a user. It is for callers that have no Checker for it.
func Alone(who *Principal, fs vfs.FS, volume string) *View {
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

// SessionView is View for a session. It reads the volume's buckets through fs itself: Volumes makes
// callers wait until sessions have reclaimed their files after a failover or a move, which they do
// through this view.
func (c *Checker) SessionView(who *Principal, fs vfs.FS, volume string) *View {
	own := New(ownFirst{oneVolume{fs, volume}, c}, c.home)
	own.users, own.serverUid, own.umask, own.naming = c.users, c.serverUid, c.umask, c.naming
	return own.View(who, fs, volume)
}

// ownFirst implements Volumes: one volume directly, and the others as a checker finds them.
type ownFirst struct {
	own    oneVolume
	others *Checker
}

// Volume implements Volumes.
func (o ownFirst) Volume(name string) (vfs.FS, string, error) {
	if name == o.own.name || name == "" && o.others.isDefault(o.own.name) {
		return o.own.fs, o.own.name, nil
	}
	return o.others.volumes.Volume(name)
}
