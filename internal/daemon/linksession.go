package daemon

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/fsapi"
	"github.com/strakefs/strake/internal/rpc"
	"github.com/strakefs/strake/internal/vfs/message"
)

// A mount of another machine comes to the home of the first group, whatever volume it wants. Where another group keeps
// that, the connection goes on to its home, and nothing looks into it after the greeting.

// mounted is the link that a mount wants; nil: this group keeps the volume. A mount that was there before knows the volume by
// its number. One of an older version knows the name that it had then.
func (ls *links) mounted(ctx context.Context, hello *message.Hello) *link {
	if hello.Number != 0 {
		return ls.numbered(ls.n.volumes.numbers.now(hello.Number))
	}
	if hello.Session == 0 {
		return ls.named(hello.Volume)
	}
	if l, here := ls.began(ctx, hello); l != nil || here { // another volume may have the name by now
		return l
	}
	if l := ls.named(hello.Volume); l != nil {
		return l
	}
	if _, err := ls.n.volumes.get(hello.Volume); err == nil {
		return nil
	}
	for _, l := range ls.everNamed(hello.Volume) {
		return l
	}
	return nil
}

// everNamed are the links that have a name, or had it.
func (ls *links) everNamed(name string) (list []*link) {
	ls.mu.RLock()
	defer ls.mu.RUnlock()
	for _, l := range ls.byID {
		if l.rec.State != linkMaking && (l.rec.Name == name || slices.Contains(l.rec.Before, name)) {
			list = append(list, l)
		}
	}
	return list
}

// passMount brings a mount to the group that keeps its volume. Where this one does, it gives back the connection.
func (ls *links) passMount(ctx context.Context, conn net.Conn, readOnly bool) (own net.Conn) {
	if ls.none() {
		return conn
	}
	g, err := rpc.ReadGreeting(conn)
	if err != nil {
		_ = conn.Close()
		return nil
	}
	var hello message.Hello
	if message.Unmarshal(g.Message, &hello) != nil {
		return g.Again()
	}
	l := ls.mounted(ctx, &hello)
	if l == nil {
		return g.Again()
	}
	rec := l.record()
	err = rest.Within(ctx, rec.Name)
	if err != nil {
		g.Refuse(err)
		return nil
	}
	if err := ls.introduce(ctx, conn, g, hello, &rec, readOnly); err != nil && !errors.Is(err, net.ErrClosed) {
		ls.n.Log.Debug("a mount was not brought to its group", "volume", rec.Name, "err", err)
	}
	return nil
}

// introduce connects a mount with the group, until either ends.
func (ls *links) introduce(of context.Context, conn net.Conn, g *rpc.Greeting, hello message.Hello, rec *linkRecord, readOnly bool) error {
	ctx, cancel := context.WithTimeout(ls.n.ctx, groupReach)
	defer cancel()
	home, err := ls.group(rec.Group).session(ctx, readOnly)
	if err != nil {
		g.Refuse(err) // it tries again, as when the home of this group is away
		return err
	}
	end := context.AfterFunc(ls.n.ctx, func() { _, _ = conn.Close(), home.Close() })
	defer end()
	hello.Volume, hello.Number = rec.There, 0
	g.Message = message.Marshal(&hello)
	var refused error
	err = g.Introduce(home, func(welcome []byte) []byte {
		var w message.Welcome
		if message.Unmarshal(welcome, &w) != nil {
			return welcome
		}
		w.Number, w.Passed = rec.ID, true
		w.Volume, refused = ls.welcomed(of, rec, w.Volume)
		return message.Marshal(&w)
	})
	if err = cmp.Or(err, refused); err != nil {
		_, _ = conn.Close(), home.Close()
		return err
	}
	join(conn, home)
	return nil
}

// welcomed is what the volume is called here that a group has let a mount into: that of the session that the mount named,
// which need not be the one of rec. fsapi.Access where who asks may not use it.
func (ls *links) welcomed(ctx context.Context, rec *linkRecord, there string) (name string, err error) {
	if there == rec.There {
		return rec.Name, nil
	}
	if name = ls.names()[farName{rec.Group, there}]; name == "" {
		return "", fsapi.Errorf(fsapi.Access, "the session is of another volume than %s", rec.Name)
	}
	return name, rest.Within(ctx, name)
}

// groupReach is how long it may take to reach the home of a group for a mount.
const groupReach = 10 * time.Second
