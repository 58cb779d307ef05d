package samba

import (
	"cmp"
	"context"
	"encoding/binary"
	"net"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Samba matches a change with the clients that watch for it by its path, and each user has another mount. inotify sees only
// what happens in one mount. This file therefore tells Samba's notify daemon of the server's changes, in the message that smbd
// itself sends it. A Samba that does not know the message ignores it, and its clients then show changes when they refresh.

// The actions and filters of a change notification (MS-FSCC 2.7.1, MS-SMB2 2.2.35).
const (
	actionAdded    uint32 = 1
	actionRemoved  uint32 = 2
	actionModified uint32 = 3
	actionOldName  uint32 = 4
	actionNewName  uint32 = 5

	filterFileName   uint32 = 0x01
	filterDirName    uint32 = 0x02
	filterAttributes uint32 = 0x04
	filterSize       uint32 = 0x08
	filterLastWrite  uint32 = 0x10
)

// notification is a change as SMB describes it.
type notification struct {
	action, filter uint32
	path           string // in the volume
}

// notificationsOf translates an event. It leaves out the temporary files of uploads.
func notificationsOf(e *api.Event) []notification {
	shown := func(p string, raw []byte) string {
		if p = cmp.Or(string(raw), p); vfs.IsUploadTemp(path.Base(p)) || strings.Contains(p, "/"+vfs.S3Prefix) {
			return ""
		}
		return p
	}
	to, from, name := shown(e.Path, e.RawPath), shown(e.FromPath, e.RawFromPath), filterFileName
	if e.Type == api.TypeName(fsapi.TypeDirectory) {
		name = filterDirName
	}
	switch {
	case from != "" && to != "" && path.Dir(from) == path.Dir(to):
		return []notification{{actionOldName, name, from}, {actionNewName, name, to}}
	case from != "" && to != "":
		return []notification{{actionRemoved, name, from}, {actionAdded, name, to}}
	case from != "":
		return []notification{{actionRemoved, name, from}}
	case to == "":
		return nil
	case e.Kind == "create" || e.Kind == "rename":
		return []notification{{actionAdded, name, to}}
	case e.Kind == "remove":
		return []notification{{actionRemoved, name, to}}
	}
	return []notification{{actionModified, filterAttributes | filterSize | filterLastWrite, to}}
}

// announceChanges passes the changes that a user can see to the clients of the mount at dir, until ctx ends.
func (f *follower) announceChanges(ctx context.Context, u api.SambaUser, dir string) {
	daemon := notifyDaemon{conf: f.Conf}
	defer daemon.close()
	for ; ctx.Err() == nil; _ = clock.Sleep(ctx, clock.Real, pollInterval) {
		err := f.o.Events(ctx, u, func(e *api.Event) {
			for _, n := range notificationsOf(e) {
				daemon.send(ctx, n.message(dir, time.Now()))
			}
		})
		f.o.Log.Debug("the changes for a user's clients have ended", "user", u.Name, "err", err)
	}
}

// message returns the datagram of Samba's messaging that triggers n in the mount at dir.
func (n notification) message(dir string, now time.Time) []byte {
	const notifyTrigger = 0x031b // MSG_SMB_NOTIFY_TRIGGER
	// The cookie of an unfragmented message, and the ids of receiver and sender, are zero. The sender thus seems to be on
	// another node, whose changes the daemon does not leave to inotify.
	b := binary.LittleEndian.AppendUint32(make([]byte, 8+24+24), notifyTrigger)
	host := binary.NativeEndian
	b = host.AppendUint64(host.AppendUint64(b, uint64(now.Unix())), uint64(now.Nanosecond()))
	b = host.AppendUint32(host.AppendUint32(b, n.action), n.filter)
	return append(b, dir+n.path+"\x00"...)
}

// notifyDaemon is a connection to the process of smbd that distributes change notifications.
type notifyDaemon struct {
	conf     string
	dirs     []string // where Samba may have a socket for each of its processes; nil: not known yet
	conn     net.Conn // nil: not found
	searched time.Time
}

// send drops the message if Samba is not running, or does not take it in time.
func (d *notifyDaemon) send(ctx context.Context, message []byte) {
	for range 2 { // Samba may have been restarted
		if d.conn == nil && time.Since(d.searched) > pollInterval {
			d.conn, d.searched = d.dial(ctx), time.Now()
		}
		if d.conn == nil {
			return
		}
		_ = d.conn.SetWriteDeadline(time.Now().Add(pollInterval)) // else the write fails, too
		if _, err := d.conn.Write(message); err == nil {
			return
		}
		d.close()
	}
}

// dial returns nil if it finds no daemon.
func (d *notifyDaemon) dial(ctx context.Context) net.Conn {
	if strconv.IntSize != 64 { // the message has a struct timespec, whose size then depends on how Samba was built
		return nil
	}
	if d.dirs == nil {
		for _, parameter := range []string{"private dir", "lock directory"} { // Debian uses the second
			if dir, err := run(ctx, "testparm", "--suppress-prompt", "--parameter-name="+parameter, d.conf); err == nil {
				d.dirs = append(d.dirs, filepath.Join(strings.TrimSpace(dir), "msg.sock"))
			}
		}
	}
	for _, dir := range d.dirs {
		processes, _ := os.ReadDir(dir) // it may be missing
		for _, p := range processes {
			if name, _ := os.ReadFile(filepath.Join("/proc", p.Name(), "comm")); string(name) != "smbd-notifyd\n" {
				continue
			}
			if conn, err := net.Dial("unixgram", filepath.Join(dir, p.Name())); err == nil {
				return conn
			}
		}
	}
	return nil
}

func (d *notifyDaemon) close() {
	if d.conn != nil {
		_ = d.conn.Close() // it buffers nothing
		d.conn = nil
	}
}
