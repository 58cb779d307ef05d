package main

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/problem"
)

type metaCmd struct {
	inGroup
	Backup  metaBackupCmd  `cmd:"" help:"Write an encrypted backup of all metadata, and verify it."`
	Dump    metaDumpCmd    `cmd:"" help:"Write all metadata as of one moment into a file, as lines of JSON."`
	Load    metaLoadCmd    `cmd:"" help:"Fill a store that has no metadata from a dump; the server must be down."`
	History metaHistoryCmd `cmd:"" help:"Show how far back each drive or backup can restore the metadata; the server must be down."`
	Restore metaRestoreCmd `cmd:"" help:"Restore a store's metadata from a backup, or roll it back to a point in time; the server must be down."`
}

// runningServer returns a client for --server, or for the server that has the data directory open. It returns nil
// if there is neither, and the command must open the directory itself.
func (f configFlags) runningServer(g *globals, dataDir string) *client.Client {
	if g.Server != "" {
		return g.client()
	}
	conn, err := net.DialTimeout("unix", client.Socket(dataDir), time.Second)
	if err != nil {
		return nil
	}
	_ = conn.Close() // the connection was only a probe
	return client.Dial("", "", dataDir)
}

type metaBackupCmd struct {
	configFlags
	To string `help:"Directory (created if missing) or URL of a bucket, used only for these backups. An older backup of this store there is updated incrementally." required:"" placeholder:"DIR|URL"`
}

func (c *metaBackupCmd) Run(g *globals) error {
	cfg, err := c.loadGroup(g)
	if err != nil {
		return err
	}
	bar := newProgress(g)
	defer bar.clear()
	var last api.MetaBackupEvent
	event := func(e api.MetaBackupEvent) error {
		last = e
		if !e.End {
			bar.show(e.Phase, e.DoneBytes, 0, size)
		}
		return nil
	}
	to, err := g.locations([]string{c.To})
	if err != nil {
		return err
	}
	req := api.MetaBackup{To: to[0]}
	if server := c.runningServer(g, cfg.Data.Dir); server != nil {
		err = client.Stream(g.ctx, server, apiv1.BackupMetadata, req, event)
	} else {
		err = metaBackupOffline(g, cfg, req, event)
	}
	bar.clear()
	switch {
	case err != nil:
		return err
	case last.Error != "":
		return errors.New(last.Error)
	case last.Backup == nil:
		return errors.New("the server stopped before the backup finished: run it again to resume")
	}
	note := ""
	for _, number := range last.Backup.Groups {
		note = problem.Lines(note, fmt.Sprintf("the leader of group %d wrote that group's backup to .strake/groups/%[1]d below it", number))
	}
	return g.out.done(last.Backup, "%s holds the metadata as of %s%s", last.Backup.Location, last.Backup.AsOf.Format(time.RFC3339Nano), noteText(note))
}

type metaDumpCmd struct {
	configFlags
	File    string `arg:"" help:"File to write, which must not exist; - is standard output."`
	Encrypt bool   `help:"Encrypt the dump with the store's key, and include the keyring. The dump and the password are then enough to load it."`
}

func (c *metaDumpCmd) Run(g *globals) error {
	cfg, err := c.loadGroup(g)
	if err != nil {
		return err
	}
	write := func(w io.Writer) error { return metaDumpOffline(g.ctx, cfg, api.MetaDump{Encrypt: c.Encrypt}, w) }
	noteGroups := func() { g.noteOtherGroups(&cfg) }
	if server := c.runningServer(g, cfg.Data.Dir); server != nil {
		noteGroups = func() { g.noteGroupsOf(server) }
		write = func(w io.Writer) error {
			return client.Download(g.ctx, server, apiv1.DumpMetadata, api.MetaDump{Encrypt: c.Encrypt}, w)
		}
	}
	bar := newProgress(g)
	defer bar.clear()
	dump := progressStream{bar: bar, what: "write the dump"}
	shown := func(w io.Writer) error {
		dump.w = w
		return write(&dump)
	}
	if c.File == "-" {
		err = shown(g.out.raw)
	} else {
		err = writeNew(c.File, shown)
	}
	bar.clear()
	if err == nil {
		noteGroups()
	}
	if err == nil && !c.Encrypt {
		fmt.Fprintln(os.Stderr, "strake: this dump is not encrypted: names, sizes and small files can be read in it (--encrypt)")
	}
	if err != nil || c.File == "-" {
		return err
	}
	return g.out.done(map[string]any{"file": c.File, "bytes": dump.done}, "wrote %s, %s", c.File, size(dump.done))
}

// progressStream wraps a reader or a writer, and shows the bytes that pass through it. It is not safe for
// concurrent use.
type progressStream struct {
	r           io.Reader
	w           io.Writer
	bar         *progress
	what        string
	done, total int64 // bytes; total 0: not known
}

// Read implements io.Reader.
func (m *progressStream) Read(p []byte) (int, error) {
	n, err := m.r.Read(p)
	m.add(n)
	return n, err
}

// Write implements io.Writer.
func (m *progressStream) Write(p []byte) (int, error) {
	n, err := m.w.Write(p)
	m.add(n)
	return n, err
}

func (m *progressStream) add(n int) {
	m.done += int64(n)
	m.bar.show(m.what, m.done, m.total, size)
}

// writeNew creates a file that only its owner can read, fills it and syncs it. It fails if the file exists, and
// removes an incomplete one.
func writeNew(path string, write func(io.Writer) error) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err = write(f); err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	if dir, err := os.Open(filepath.Dir(path)); err == nil {
		defer dir.Close()
		_ = dir.Sync() // Windows and some network file systems cannot sync a directory
	}
	return nil
}

type metaLoadCmd struct {
	configFlags
	File       string `arg:"" help:"Dump to read, encrypted or not; - is standard input."`
	DryRun     bool   `help:"Show which files would be lost, and change nothing."`
	ServerGone bool   `help:"The old server is destroyed or switched off: wait 25 seconds for a sign of it in a bucket, instead of up to 16 minutes."`
}

type metaHistoryCmd struct {
	configFlags
	From  []string `help:"A backup to read, the path of its directory or the URL of its bucket; may be given several times." placeholder:"DIR|URL" sep:"none"`
	Drive []string `help:"A drive to read, by its directory or URL; may be given several times (default without --from: the recorded drives)." placeholder:"DIR|URL" sep:"none"`
}

type metaRestoreCmd struct {
	configFlags
	At     timeFlag `help:"Time to restore to, as 2006-01-02T15:04:05Z or with an offset (default with --from: the latest state)." placeholder:"TIME"`
	From   []string `help:"A backup to read, the path of its directory or the URL of its bucket; may be given several times. The data directory (or --bucket) may be empty." placeholder:"DIR|URL" sep:"none"`
	Drive  []string `help:"Current directory or URL of a drive to read as well; may be given several times (default without --from: the recorded drives)." placeholder:"DIR|URL" sep:"none"`
	Undo   bool     `help:"Go back to the state before the last restore or recovery. Files written since then are copied to lost+found."`
	DryRun bool     `help:"Show what would be restored and which files would be lost, and change nothing."`

	ServerGone   bool `help:"The old server is destroyed or switched off: wait 25 seconds for a sign of it in a bucket, instead of up to 16 minutes."`
	WithMoved    bool `help:"Also restore the volumes that have moved out of metadata group 0 since. The moved ones stay, under other names."`
	LoseRetained bool `help:"Restore even if files under retention, or their protection, are lost by it. They are listed."`
	AcceptLoss   bool `help:"Undo even if the quarantine has ended, and the content of some files is gone; if the journal in a bucket has a further gap; or if some data keys are lacking."`
}

// absolute makes local paths absolute, and leaves URLs unchanged.
func absolute(drives []string) []string {
	out := make([]string, len(drives))
	for i, d := range drives {
		if out[i] = d; !strings.Contains(d, "://") {
			if abs, err := filepath.Abs(d); err == nil {
				out[i] = abs
			}
		}
	}
	return out
}
