package forward

import (
	"cmp"
	"context"
	"errors"
	"net"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs/message"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// MountTimeout limits connecting a mount to a group's leader.
const MountTimeout = 10 * time.Second

// Mount is the connection of a mount to a volume of a further metadata group. That group knows no users or tokens, so it
// is told the client's rights, and the connection is cut when they change. After the greeting only bytes are copied. All
// exported fields are required.
type Mount struct {
	Conn     net.Conn
	Greeting *rpc.Hello // that was read from Conn
	Hello    message.Hello
	Client   session.Client
	Access   *access.Checker
	Clock    clock.Clock

	ID    fsapi.VolumeID // the volume's number for clients
	Name  func() string  // its name for them now
	Group *client.Client // reaches the group's leader
	// Dial opens a session's connection to that leader.
	Dial func(context.Context) (remote.RoutedConn, error)
	// NameOf returns the name for clients of another volume of the group; "" if it is unknown.
	NameOf func(there string) string

	grant   *access.Grant   // nil: the client came by the local socket
	session fsapi.SessionID // 0 until the group has answered
}

// Forward carries the connection until either end is gone, the client's rights change, or ctx ends. It closes Conn.
func (m *Mount) Forward(ctx context.Context) (err error) {
	who, name := m.Client.Principal, m.Name()
	if who == nil {
		return m.introduce(ctx, name)
	}
	if m.grant, err = who.Credential(); err == nil && m.grant.Within != nil {
		err = m.grant.Within(name)
	}
	if err != nil {
		m.Greeting.Refuse(err)
		return err
	}
	m.Hello.ForwardedRights, m.Hello.RightsPreserved = access.Delegate(who, m.grant, name), false
	held, done := m.Access.HoldAsIs(ctx, who, m.grant, name, m.Name)
	defer done()
	err = m.introduce(held, name)
	why := access.Revoked(held)
	if why == nil || m.session == 0 {
		return err
	}
	leases := m.Clock.After(session.CacheLeaseDuration)
	if errors.Is(why, fsapi.Unauthorized) {
		ctx, cancel := context.WithTimeout(ctx, MountTimeout)
		defer cancel()
		// If this fails, the session expires, and loses its locks when others want them.
		_, err = client.Invoke(ctx, m.Group, apiv1.FreeLocks, api.Named{Name: m.session.String()})
	}
	<-leases
	return err
}

// introduce connects the mount to the group, until either end is gone or until ends.
func (m *Mount) introduce(until context.Context, name string) error {
	ctx, cancel := context.WithTimeout(until, MountTimeout)
	defer cancel()
	upstream, err := m.Dial(ctx)
	if err != nil {
		m.Greeting.Refuse(err) // the mount retries, as during a failover
		return err
	}
	cut := func() { _, _ = m.Conn.Close(), upstream.Close() }
	defer cut()
	defer context.AfterFunc(until, cut)()
	m.Hello.Volume, m.Hello.VolumeID = upstream.Volume, upstream.VolumeID
	m.Greeting.Message = message.Marshal(&m.Hello)
	var refused error
	err = m.Greeting.Forward(upstream.Conn, func(welcome []byte) []byte {
		var w message.Welcome
		if refused = message.Unmarshal(welcome, &w); refused == nil {
			refused = m.translateWelcome(&w, name)
		}
		if refused != nil {
			m.Greeting.Refuse(refused)
		}
		return message.Marshal(&w)
	})
	if err = cmp.Or(refused, err); err == nil {
		Splice(m.Conn, upstream.Conn)
	}
	return err
}

// translateWelcome translates the group's welcome into the names that clients know. Its volume is that of the session that
// the mount named, which may differ from the one it asked for: fsapi.Access if the client may not use it.
func (m *Mount) translateWelcome(w *message.Welcome, asked string) error {
	confined := m.grant != nil && m.grant.Confined()
	if confined && !w.Confined {
		return fsapi.Errorf(fsapi.NotSupported, "the group that has volume %s runs a version that cannot limit a mount to a user or a directory: upgrade its nodes", asked)
	}
	name := asked
	if w.Volume != m.Hello.Volume {
		if name = m.NameOf(w.Volume); name == "" || confined {
			return fsapi.Errorf(fsapi.Access, "the session is of another volume than %s", asked)
		}
		if m.grant != nil && m.grant.Within != nil {
			if err := m.grant.Within(name); err != nil {
				return err
			}
		}
	}
	m.session, w.Volume, w.VolumeID, w.Forwarded = w.Session, name, m.ID, true
	return nil
}
