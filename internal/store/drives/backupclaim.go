package drives

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
)

// A copy of a store has its keys, and often its configuration, so it would replace and expire the backups in backup.to.
// The server therefore marks those places and answers knocks there, as on a drive (D17).

// leftPlaceSetting, followed by the id of a backup place, records that another copy of the store was found running there.
const leftPlaceSetting = "backup.left."

// BackupClaim is the right of this server to keep a backup place current. Not safe for concurrent use.
type BackupClaim struct {
	g     *Guard
	where string
	mark  rollback.Mark // the last one that was read or written
	due   bool          // the mark must be written
}

// ClaimBackupPlace returns fsapi.Busy if another copy of the store uses the backup place at where, which may not exist yet. It
// can wait as long as Probe.InUse. A refusal lasts until a call with onRequest finds that copy gone, so that a forgotten
// trial does not take the place while the original restarts.
func (g *Guard) ClaimBackupPlace(ctx context.Context, where string, onRequest bool) (*BackupClaim, error) {
	c, p := &BackupClaim{g: g, where: where}, g.probe(where)
	p.Role = identity.Backup
	t, err := p.open(ctx, where, nil)
	if errors.Is(err, fsapi.NotExist) {
		return c, c.checkMounted(ctx, onRequest)
	}
	if err != nil {
		return nil, err
	}
	defer func() { _ = t.Close() }() // a knock is complete when it returns
	if c.mark, err = rollback.ReadMark(ctx, t); err != nil {
		return nil, err
	}
	if c.mark.Store != g.store() || g.wrote(c.mark) { // opening the place refuses that of another store
		return c, nil
	}
	setting := leftPlaceSetting + t.Info().ID.String()
	left, err := g.o.Meta.SettingJSON(ctx, setting, "the setting "+setting, &struct{}{})
	if err != nil {
		return nil, err
	}
	used := left
	if !left || onRequest {
		used, err = c.writerRuns(ctx, p, t)
		switch {
		case err == nil:
		case !refusesWrites(err):
			return nil, err
		case c.hasOtherCopy() && !onRequest:
			return nil, fsapi.Errorf(fsapi.KindOf(err), "cannot ask whether another copy of this store still keeps its backups there: %w. "+
				"If that one is gone, run %s", err, shell.Inline("strake meta backup --to %s", where))
		}
	}
	switch {
	case used == left || g.o.Follower:
		err = nil
	case used:
		err = g.o.Meta.PutSettingJSON(ctx, setting, struct{}{})
	default:
		err = g.o.Meta.DeleteSetting(ctx, setting)
	}
	if err == nil && used {
		return nil, fsapi.Codef(fsapi.Busy, fsapi.CodeTakenByClone, "another copy of this store keeps its backups there: stop one of the two, or give each its own place")
	}
	return c, err
}

// mountSetting returns the place's directory, or "" for a real bucket, and the setting that has its mount point on this host.
func (c *BackupClaim) mountSetting() (path, setting string) {
	if path = strings.TrimPrefix(c.where, "file://"); IsURL(path) {
		return "", ""
	}
	return path, fmt.Sprintf("backup.mount.%.8x", sha256.Sum256([]byte(c.g.n.Owner().Host+":"+path)))
}

// checkMounted keeps a place from being made anew in the empty mount point of its disk. A request goes only by fstab(5).
func (c *BackupClaim) checkMounted(ctx context.Context, onRequest bool) error {
	path, setting := c.mountSetting()
	if path == "" {
		return nil
	}
	at := device.Missing(path)
	if was, err := c.g.o.Meta.Setting(ctx, setting); err == nil && !onRequest && !device.Mounted(string(was)) {
		at = string(was)
	}
	if at != "" {
		return fsapi.Errorf(fsapi.NoDevice, "nothing is mounted at %s: mount its disk first", at)
	}
	return nil
}

// recordMount notes for checkMounted where the place's disk is mounted, unless that is the data directory's too.
func (c *BackupClaim) recordMount(ctx context.Context) {
	path, setting := c.mountSetting()
	if path == "" {
		return
	}
	at := device.Of(path).Mount
	if was, _ := c.g.o.Meta.Setting(ctx, setting); at == "" || at == string(was) || was == nil && at == device.Of(c.g.n.Dir.Path).Mount {
		return
	}
	if err := c.g.o.Meta.PutSetting(ctx, setting, []byte(at)); err != nil && ctx.Err() == nil {
		c.g.n.Log.Warn("cannot record the mount point of a backup place", "place", c.where, "err", err)
	}
}

// writerRuns reports whether the server that wrote c.mark still uses the place.
func (c *BackupClaim) writerRuns(ctx context.Context, p Probe, t probeTarget) (bool, error) {
	if !IsShared(c.where) { // in doubt, its lock keeps it from being opened
		runs, _ := c.g.self.Runs(c.mark.Process)
		return runs && dir.Locked(c.g.n.FS, c.where), nil
	}
	if answered, err := p.writerRuns(ctx, t, c.mark); err != nil || !answered {
		return false, err
	}
	answer, err := rollback.ReadMark(ctx, t) // this server may have claimed it during the wait
	return !c.g.wrote(answer), err
}

// backupLineage is the same for all servers of one history of the metadata. The time serves as a name, and orders nothing.
func (g *Guard) backupLineage() string {
	recovered, engine := g.ledger.Recovery().Time, g.n.Config.Engine.URL
	if recovered.IsZero() && engine == "" {
		return ""
	}
	return fmt.Sprintf("%.8x", sha256.Sum256(fmt.Append(nil, recovered.UnixNano(), BucketPlace(engine))))
}

// wrote reports whether the mark of a backup place is this server's, or that of a server with which it shares the metadata.
func (g *Guard) wrote(m rollback.Mark) bool {
	if g.embedded() {
		return m.Incarnation == g.o.Incarnation.String()
	}
	return m.Lineage == g.backupLineage() && (g.o.Shared || m.Process.Voter)
}

// Begin marks d, which is the place opened for writing, as in use.
func (c *BackupClaim) Begin(ctx context.Context, d drive.Drive) error {
	c.recordMount(ctx)
	return c.takeOver(ctx, d, false)
}

// BeginOnce replaces Begin and Hold for a single backup. It changes only the mark of another copy of the store.
func (c *BackupClaim) BeginOnce(ctx context.Context, d drive.Drive) error {
	if c.mark.Generation == 0 || !c.hasOtherCopy() {
		return nil
	}
	return c.takeOver(ctx, d, true)
}

// hasOtherCopy reports whether the place may have the backups of another history or clone of the store.
func (c *BackupClaim) hasOtherCopy() bool {
	g := c.g
	if c.mark.Generation == 0 { // releases up to 0.24.0 write no mark
		return !g.ledger.Recovery().Time.IsZero()
	}
	return c.mark.Lineage != g.backupLineage() || g.embedded() && c.mark.Process.Dir != g.self.Dir
}

// takeOver writes the mark. It first pins the last backup of another copy, which may only be switched off (D32).
func (c *BackupClaim) takeOver(ctx context.Context, d drive.Drive, closed bool) error {
	if c.hasOtherCopy() {
		unwritten, err := checkpoint.Pin(ctx, d, c.g.o.Meta.Ages().Wall)
		if len(unwritten) > 0 && refusesWrites(err) {
			err = recordUnwrittenPins(ctx, c.g.o.Meta, unwritten)
		}
		if err != nil {
			return err
		}
	}
	c.write(ctx, d, closed)
	return nil
}

// write advances the mark. After a failure Hold tries again: a full place must stay in use, to lose its old backups.
func (c *BackupClaim) write(ctx context.Context, d drive.Drive, closed bool) {
	g := c.g
	m := rollback.Mark{
		Generation: c.mark.Generation + 1, Lineage: g.backupLineage(), Time: g.n.Clock.Now().UTC(),
		Incarnation: g.o.Incarnation.String(), Closed: closed, Process: g.self, Store: g.store(),
	}
	if IsURL(c.where) {
		m.IdlePoll = BucketIdlePoll
	}
	if c.due = rollback.WriteMark(ctx, d, m) != nil; !c.due {
		c.mark = m
	}
}

// releaseTimeout bounds the last mark of a backup place.
const releaseTimeout = 3 * time.Second

// Hold answers knocks on d until ctx ends, or until another copy of the store has taken the place. Call it after Begin.
func (c *BackupClaim) Hold(ctx context.Context, d drive.Drive) (lost bool) {
	if !IsShared(c.where) { // its lock answers, and its disk may sleep
		<-ctx.Done()
		return false
	}
	// The first poll comes early and reads the mark, because two copies may have started at the same moment.
	answered, checked := "", false
	for pause := dirPoll; clock.Sleep(ctx, c.g.n.Clock, pause) == nil; {
		if IsURL(c.where) {
			pause = BucketIdlePoll
		}
		knock, err := rollback.ReadKnock(ctx, d)
		c.due = c.due || err == nil && knock != answered
		if err == nil && (c.due || !checked) {
			var m rollback.Mark
			if m, err = rollback.ReadMark(ctx, d); c.isRival(m) {
				return true
			}
		}
		if err != nil {
			if fsapi.FailureOf(err) == fsapi.FailureUnavailable { // a knock may be waiting
				pause = min(pause, bucketPoll)
			}
			continue
		}
		if answered, checked = knock, true; c.due {
			c.write(ctx, d, false)
		}
	}
	return c.release(ctx, d)
}

// release records a clean stop. A voter records none, since the next leader goes on.
func (c *BackupClaim) release(ctx context.Context, d drive.Drive) (lost bool) {
	if c.g.o.Voter != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	m, err := rollback.ReadMark(ctx, d)
	if err == nil && m.Incarnation == c.mark.Incarnation {
		c.write(ctx, d, true)
	}
	return c.isRival(m)
}

// isRival reports whether another copy of the store has written m since this one claimed the place.
func (c *BackupClaim) isRival(m rollback.Mark) bool {
	return m.Generation != 0 && m.Incarnation != c.mark.Incarnation && !c.g.wrote(m)
}
