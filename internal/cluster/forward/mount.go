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

// Mount proxies a mount's connection to a further metadata group. That group knows no users or tokens, so the
// proxy adds the client's rights to the handshake, and closes the connection when they change. After the
// handshake it only copies bytes. All exported fields are required.
type Mount struct {
	Conn     net.Conn
	Greeting *rpc.Hello // the handshake, already read from Conn
	Hello    message.Hello
	Client   session.Client
	Access   *access.Checker
	Clock    clock.Clock

	ID    fsapi.VolumeID // the volume ID that clients use
	Name  func() string  // returns the name that clients currently use
	Group *client.Client // reaches the group's leader
	// Dial opens a session's connection to that leader.
	Dial func(context.Context) (remote.RoutedConn, error)
	// NameOf translates a volume's name in the group to the name that clients use, or returns "".
	NameOf func(there string) string

	grant   *access.Grant   // nil for a client of the local socket
	session fsapi.SessionID // 0 until the group has answered
}

// Forward proxies the connection until either side closes it, the client's rights change, or ctx is done. It
// closes Conn. After a revocation it returns only when the client's cache leases have expired.
func (m *Mount) Forward(ctx context.Context) (err error) {
	principal, name := m.Client.Principal, m.Name()
	if principal == nil {
		return m.proxy(ctx, name)
	}
	if m.grant, err = principal.Credential(); err == nil && m.grant.Within != nil {
		err = m.grant.Within(name)
	}
	if err != nil {
		m.Greeting.Refuse(err)
		return err
	}
	m.Hello.ForwardedRights, m.Hello.RightsPreserved = access.Delegate(principal, m.grant, name), false
	held, done := m.Access.HoldAsIs(ctx, principal, m.grant, name, m.Name)
	defer done()
	err = m.proxy(held, name)
	revoked := access.Revoked(held)
	if revoked == nil || m.session == 0 {
		return err
	}
	leasesExpired := m.Clock.After(session.CacheLeaseDuration)
	if errors.Is(revoked, fsapi.Unauthorized) {
		ctx, cancel := context.WithTimeout(ctx, MountTimeout)
		defer cancel()
		// If this fails, the session expires, and loses its locks when others want them.
		_, err = client.Invoke(ctx, m.Group, apiv1.FreeLocks, api.Named{Name: m.session.String()})
	}
	<-leasesExpired
	return err
}

// proxy relays the handshake, translating the volume in both directions, and then splices the connections. It
// closes both when connCtx is done.
func (m *Mount) proxy(connCtx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(connCtx, MountTimeout)
	defer cancel()
	upstream, err := m.Dial(ctx)
	if err != nil {
		m.Greeting.Refuse(err) // the mount retries, as during a failover
		return err
	}
	closeBoth := func() { _, _ = m.Conn.Close(), upstream.Close() }
	defer closeBoth()
	defer context.AfterFunc(connCtx, closeBoth)()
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

// translateWelcome rewrites the group's reply with the volume name and ID that clients use. A mount that
// resumes a session gets that session's volume, which may not be the requested one, so access to it is checked
// again here.
func (m *Mount) translateWelcome(w *message.Welcome, requested string) error {
	confined := m.grant != nil && m.grant.Confined()
	if confined && !w.Confined {
		return fsapi.Errorf(fsapi.NotSupported, "the group that has volume %s runs a version that cannot limit a mount to a user or "+
			"a directory: upgrade its nodes", requested)
	}
	name := requested
	if w.Volume != m.Hello.Volume {
		if name = m.NameOf(w.Volume); name == "" || confined {
			return fsapi.Errorf(fsapi.Access, "the session is of another volume than %s", requested)
		}
		if m.grant != nil && m.grant.Within != nil {
			if err := m.grant.Within(name); err != nil {
				return err
			}
		}
	}
	m.session = w.Session
	w.Volume, w.VolumeID = name, m.ID
	w.Forwarded = true
	return nil
}
