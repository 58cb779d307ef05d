package mount

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/door/localmount"
)

// Running reports whether Run serves dir, an absolute path, in a process of this user.
func Running(dir string) bool { return listens(controlSocket(dir)) }

func listens(socket string) bool {
	c, err := net.DialTimeout("unix", socket, time.Second)
	if err == nil {
		_ = c.Close()
	}
	return err == nil
}

// StateOf returns the state of the mount at dir, an absolute path, within a few seconds. It returns
// fsapi.NotExist if no process of this user has mounted dir, and fsapi.NotSupported if the process runs an
// earlier release.
func StateOf(ctx context.Context, dir string) (State, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*saveTimeout)
	defer cancel()
	return ask(ctx, controlSocket(dir), dir, stateRequest)
}

// Refresh makes the mount apply its offline.Settings, which may involve a long download, and then returns its
// state. If ctx ends, the mount continues in the background.
func Refresh(ctx context.Context, dir string) (State, error) {
	return ask(ctx, controlSocket(dir), dir, refreshRequest)
}

func ask(ctx context.Context, socket, dir, request string) (s State, err error) {
	c, err := net.Dial("unix", socket)
	if err != nil {
		return s, fsapi.Errorf(fsapi.NotExist, "%s is not mounted", dir)
	}
	defer func() { _ = c.Close() }()
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })()
	if _, err = io.WriteString(c, request); err == nil {
		err = c.(*net.UnixConn).CloseWrite()
	}
	if err == nil {
		err = json.NewDecoder(c).Decode(&s)
	}
	if err != nil && errors.Is(ctx.Err(), context.Canceled) {
		return s, fsapi.Errorf(fsapi.Interrupted, "the mount goes on in the background")
	} else if errors.Is(err, io.EOF) && request == refreshRequest {
		return s, fsapi.Errorf(fsapi.Closed, "%s was unmounted", dir)
	} else if errors.Is(err, io.EOF) {
		return s, fsapi.Errorf(fsapi.NotSupported, "the mount runs an earlier release, until the next login")
	}
	return s, fsapi.Wrap(fsapi.IO, err, "ask the mount")
}

// sync has a running mount run its barrier.
func (r *record) sync(ctx context.Context) error {
	s, err := ask(ctx, r.Socket, r.Dir, syncRequest)
	// A mount of an earlier release saves only for saveTimeout at a time. A killed one also closes without a reply.
	for again := errors.Is(err, fsapi.NotSupported); again; again = err == nil && s.Saving {
		s, err = ask(ctx, r.Socket, r.Dir, stateRequest)
	}
	switch {
	case err == nil && s.Saved:
		return nil
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return fsapi.Errorf(fsapi.TimedOut, "the server has not saved everything that was written to %s yet: the mount keeps trying", r.Dir)
	case err != nil:
		return fsapi.Errorf(fsapi.KindOf(err), "sync %s: %w", r.Dir, err)
	case s.Error == "":
		s.Error = "its log says why"
	}
	return fsapi.Errorf(fsapi.IO, "not everything that was written to %s is saved: %s", r.Dir, s.Error)
}

// SyncAll makes durable what was written to each of this user's running mounts of a store, and waits until ctx ends. store is as in
// api.StoreHeader; "" means all stores. A mount in another network namespace counts as another machine's.
// It also fails if an ended mount of the store has left unsent changes.
//
// Mounts before 0.26.0 do not name their store. They are given saveTimeout, and cause no error.
func (p Places) SyncAll(ctx context.Context, store string) error {
	records := socketRecords()
	var orphans []record
	for _, s := range p.spools() {
		switch r, err := s.record(); {
		case err != nil || store != "" && r.Identity.Store != store:
		case s.isOrphan():
			orphans = append(orphans, r)
		case !slices.ContainsFunc(records, func(o record) bool { return o.Socket == r.Socket }): // a node's sockets may be elsewhere
			records = append(records, r)
		}
	}
	errs := make([]error, len(records))
	var syncing sync.WaitGroup
	for i, r := range records {
		isOtherStore := store != "" && r.Identity.Store != "" && r.Identity.Store != store
		if !isOtherStore && r.NetNS == namespace("net") && listens(r.Socket) {
			syncing.Go(func() { errs[i] = r.sync(ctx) })
		}
	}
	for _, m := range mountinfo.Table("self") {
		if m.Strake() && !slices.ContainsFunc(records, func(r record) bool { return r.Dir == m.At }) {
			syncing.Go(func() { _, _ = StateOf(ctx, m.At) })
		}
	}
	syncing.Wait()
	for _, r := range orphans {
		if hasUnsent(new(spool(r.Spool).status())) {
			errs = append(errs, r.leftBehind())
		}
	}
	return errors.Join(errs...)
}

// find returns the record of the mount at dir. If running is false, its process has died and the kernel still has the
// mount. find returns fsapi.NotExist if there is neither kind.
func (p Places) find(dir string) (r record, running bool, err error) {
	if dir, err = filepath.Abs(dir); err != nil {
		return r, false, fsapi.Wrap(fsapi.Invalid, err, "find the mount directory")
	}
	table := mountinfo.Table("self")
	at := mountinfo.Resolve(table, dir)
	records := socketRecords()
	for _, s := range slices.Backward(p.spools()) { // a node's process may have its sockets elsewhere
		if r, err := s.record(); err == nil {
			records = append(records, r)
		}
	}
	records = slices.DeleteFunc(records, func(r record) bool { return r.Dir != at || r.MountNS != namespace("mnt") })
	ofEarlierRelease := record{Dir: dir, Socket: controlSocket(dir)}
	for _, r := range append(records, ofEarlierRelease) {
		if listens(r.Socket) {
			return r, true, nil
		}
	}
	if m, _ := mountinfo.At(table, at); m.Strake() {
		for _, r := range records {
			if r.Source == m.Source || m.Type == mountinfo.NFSType { // else a server has mounted there since
				return r, false, nil
			}
		}
	}
	return r, false, fsapi.Errorf(fsapi.NotExist, "no volume of another machine is mounted at %s by this user", dir)
}

// leftBehind returns fsapi.Lost unless the mount of r, which has ended, had saved everything.
func (r *record) leftBehind() error {
	if r.Spool == "" { // each close has waited for the server
		return nil
	}
	st := spool(r.Spool).status()
	if left := describe(spool(r.Spool), &st); left != "" {
		return fsapi.Errorf(fsapi.Lost, "the process that served %s ended before everything was saved: %s", r.Dir, left)
	}
	return nil
}

// Sync makes durable what was written to the mount at dir. It fails after a loss, also if the mount's process has
// died. It returns fsapi.NotExist if dir is no remote mount of this user.
func (p Places) Sync(ctx context.Context, dir string) error {
	r, running, err := p.find(dir)
	if err != nil {
		return err
	}
	if !running {
		return r.leftBehind()
	}
	err = r.sync(ctx)
	if errors.Is(err, fsapi.NotExist) {
		return fsapi.Errorf(fsapi.Lost, "the process that served %s has ended: 'strake spool' shows what it had not saved", dir)
	}
	return err
}

// CheckEnded returns fsapi.Lost while an ended mount with this source in the mount table has unsent changes. The losses
// of such a mount fail only one call.
func (p Places) CheckEnded(source string) error {
	running := slices.DeleteFunc(socketRecords(), func(r record) bool { return r.Source != source || r.NetNS != namespace("net") || !listens(r.Socket) })
	for _, s := range p.spools() {
		old, err := s.record()
		if err != nil || old.Source != source || !s.isOrphan() {
			continue
		}
		isOfFormerStore := len(running) > 0 && !slices.ContainsFunc(running, func(r record) bool { return r.Identity == old.Identity })
		if err = old.leftBehind(); err == nil || isOfFormerStore {
			continue
		}
		if hasUnsent(new(s.status())) {
			return err
		}
		if marked := os.Mkdir(s.file(reportedSuffix), 0o700); !errors.Is(marked, os.ErrExist) {
			return err
		}
	}
	return nil
}

// Unmount ends a mount that Run serves in another process, and returns its final state when everything is saved. With
// force it leaves in the spool what cannot be saved now. It also removes a mount whose process has died.
//
// It returns fsapi.Lost if dir is unmounted but the server lacks changes, fsapi.Busy if dir stays mounted, and
// fsapi.NotExist if dir is no remote mount of this user.
func (p Places) Unmount(ctx context.Context, dir string, force bool) (final State, err error) {
	r, running, err := p.find(dir)
	if err != nil {
		return final, err
	}
	if running {
		return r.unmount(ctx, force)
	}
	if err := localmount.Prepare(r.Dir); err != nil { // it removes only a dead mount
		return final, err
	}
	_ = os.Remove(socketRecord(controlSocket(r.Dir)))
	return final, r.leftBehind()
}

func (r *record) unmount(ctx context.Context, force bool) (final State, err error) {
	c, err := net.Dial("unix", r.Socket)
	if err != nil {
		return final, fsapi.Errorf(fsapi.NotExist, "the mount at %s has just ended", r.Dir)
	}
	defer func() { _ = c.Close() }()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	request := unmountRequest
	if force {
		request = forceRequest
	}
	if _, err := io.WriteString(c, request); err != nil {
		return final, fsapi.Wrap(fsapi.IO, err, "ask for the end of the mount")
	}
	in := bufio.NewReader(c)
	line, err := in.ReadString('\n')
	_ = json.NewDecoder(in).Decode(&final) // mounts of earlier releases send none
	switch line = strings.TrimSpace(line); {
	case ctx.Err() != nil:
		return final, fsapi.Errorf(fsapi.Interrupted, "%s is being unmounted: it ends when everything is saved", r.Dir)
	case err != nil:
		return final, fsapi.Wrap(fsapi.IO, err, "wait for the end of the mount")
	case strings.HasPrefix(line, busyPrefix):
		return final, fsapi.Errorf(fsapi.Busy, "%s", strings.TrimPrefix(line, busyPrefix))
	case line != "":
		return final, fsapi.Errorf(fsapi.Lost, "%s", line)
	}
	return final, nil
}
