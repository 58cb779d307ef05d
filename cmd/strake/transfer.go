package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client/exclude"
	"github.com/strakefs/strake/internal/client/transfer"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

// remoteMark prefixes a path on the server, in arguments that may also be local paths.
const remoteMark = "strake:"

// errEmptyPath keeps an unset variable in a script from selecting the current directory.
var errEmptyPath = fsapi.Errorf(fsapi.Invalid, "a path is empty: write . for the current directory, or / for the top of the volume")

// copyFlags are those that migrate and sync share.
type copyFlags struct {
	Volume       string   `help:"Volume." short:"V"`
	Verify       bool     `help:"Read everything back at the end, compare it in both directions, and say whether the source can be erased."`
	VerifyOnly   bool     `help:"As --verify, but copy nothing."`
	Strict       bool     `help:"As --verify, but exit with 3 unless the verdict is that the source can be erased."`
	Update       bool     `help:"Leave files alone that are newer in the destination. For s3://, do not copy again what was deleted in Strake."`
	ForgetMounts bool     `help:"Go on although a file system that an earlier run found mounted no longer is. Its files then count as deleted."`
	DryRun       bool     `help:"Change nothing; show what would be done."`
	Checksum     bool     `help:"Compare content instead of size and modification time to find unchanged files."`
	Exclude      []string `help:"Neither copy nor delete what matches this pattern, by the rules of rsync. May be repeated." placeholder:"PATTERN" sep:"none"`
	ExcludeFrom  []string `help:"Read such patterns from a file, one in each line; - is standard input. They come after those of --exclude." placeholder:"FILE" sep:"none"`
	Workers      int      `help:"Number of directories and files, or S3 keys, to process concurrently." default:"8"`

	inUse  []string // directories in the sources that the server needs: erasing them would destroy the copy
	copied func()   // unless nil, is called when a copy has visited all files
}

// verifies reports whether the run ends with a verdict.
func (f *copyFlags) verifies() bool { return f.Verify || f.Strict || f.VerifyOnly }

// checkVerdict ends a run without failures. erasable is nil if nothing was verified.
func (f *copyFlags) checkVerdict(g *globals, erasable *bool) error {
	switch {
	case erasable != nil && *erasable:
	case f.Strict:
		return errProblems
	case erasable != nil && !f.DryRun && !g.JSON && !interactive(g):
		printWarning("the exit code is 0, although the verdict does not clear the source: --strict makes it 3")
	}
	return nil
}

// options returns the transfer options, without the sources and the destination.
func (f *copyFlags) options(remove bool) (transfer.Options, error) {
	o := transfer.Options{
		Delete: remove, Checksum: f.Checksum, DryRun: f.DryRun || f.VerifyOnly, Workers: f.Workers, Exclude: &exclude.List{},
		Update: f.Update, Backup: true,
	}
	for _, pattern := range f.Exclude {
		if err := o.Exclude.Add(pattern); err != nil {
			return o, fmt.Errorf("--exclude: %w", err)
		}
	}
	for _, name := range f.ExcludeFrom {
		if err := addPatterns(o.Exclude, name); err != nil {
			return o, fmt.Errorf("--exclude-from %s: %w", printable(name), err)
		}
	}
	return o, nil
}

func addPatterns(list *exclude.List, file string) error {
	list.Warn = func(line int, text string) { printWarning(fmt.Sprintf("%s: line %d: %s", printable(file), line, text)) }
	if file == "-" {
		return list.AddFrom(os.Stdin)
	}
	f, err := os.Open(file)
	if err != nil {
		return errors.Unwrap(err) // the caller names the file
	}
	defer f.Close()
	return list.AddFrom(f)
}

type migrateCmd struct {
	Paths []string `arg:"" in:"volume,last,url,echo" help:"Local directories, followed by the destination directory in the volume. A source that ends in a slash stands for its contents; otherwise the directory itself is copied. For an S3 server, give s3://BUCKET for each bucket, or s3:// for all."`
	copyFlags
	Delete  bool   `help:"Remove files that an earlier run copied and the source no longer has. They go to the trash, unless the policy turns that off."`
	Journal string `help:"Journal file, which records what earlier runs copied (default: one for these directories in the user's cache)." type:"path" placeholder:"FILE"`
	migrateS3Flags
}

func (c *migrateCmd) Run(g *globals) error {
	if slices.ContainsFunc(c.Paths, isBucketURL) {
		return c.buckets(g)
	}
	if c.migrateS3Flags != (migrateS3Flags{}) {
		return fsapi.Errorf(fsapi.Invalid, "these flags are for buckets: name them as s3://BUCKET, or all as s3://")
	}
	if len(c.Paths) < 2 {
		return fsapi.Errorf(fsapi.Invalid, "name one or more local directories, and where they go")
	}
	if slices.Contains(c.Paths, "") {
		return errEmptyPath
	}
	o, err := c.options(c.Delete)
	if err != nil {
		return err
	}
	n := len(c.Paths) - 1
	if err := c.prepareUpload(g, &o, strings.TrimPrefix(c.Paths[n], remoteMark), c.Paths[:n]); err != nil {
		return err
	}
	if _, err := c.loadState(&o); err != nil {
		return err
	}
	if err = c.runWithJournal(g, o); errors.Is(err, errDeleteWanted) {
		o.Delete = true
		err = c.runWithJournal(g, o)
	}
	return err
}

func (c *migrateCmd) runWithJournal(g *globals, o transfer.Options) (err error) {
	if o.Journal, err = c.openJournal(o); err != nil {
		return err
	}
	return errors.Join(c.run(g, o), o.Journal.Close())
}

// prepareUpload sets the local sources and the destination in o, and creates the destination. A source that ends
// in a slash stands for its contents. Mounts that contain the destination, and the server's own directories, are
// excluded.
func (f *copyFlags) prepareUpload(g *globals, o *transfer.Options, dest string, dirs []string) error {
	to := transfer.NewRemote(g.client(), f.Volume, dest).Resolved(g.ctx)
	near := g.remote(f.Volume).nearest(g.ctx, dest)
	stores := storeDirs(g)
	for _, dir := range dirs {
		abs, err := filepath.Abs(dir)
		if err != nil {
			return err
		}
		mounts, err := containingDirs(g.ctx, volumeMounts(abs), near)
		if err != nil {
			return err
		}
		printSkippedMounts(mounts)
		own := within(abs, stores)
		for _, dir := range own {
			fmt.Fprintf(os.Stderr, "strake: skipped %s: the server keeps its data there\n", printable(dir))
		}
		f.inUse = slices.Concat(f.inUse, mounts, own)
		s := transfer.Source{Tree: transfer.NewLocal(abs).Without(slices.Concat(mounts, own)...)}
		if !endsInSlash(dir) && abs != filepath.Dir(abs) {
			s.Into = filepath.Base(abs)
		}
		if _, err := s.Root(g.ctx); err != nil { // before anything is made
			return err
		}
		o.Sources = append(o.Sources, s)
	}
	if o.Dest = to; o.DryRun {
		return nil
	}
	return transfer.MakeAll(g.ctx, transfer.NewRemote(g.client(), f.Volume, "/"), strings.TrimPrefix(path.Join("/", dest), "/"))
}

// openJournal opens the journal of this copy.
func (c *migrateCmd) openJournal(o transfer.Options) (*transfer.Journal, error) {
	what, name := describeCopy(&o), c.Journal
	if name == "" {
		cache, err := os.UserCacheDir()
		if err != nil && !o.DryRun {
			return nil, fsapi.Errorf(fsapi.Invalid, "there is no place for the journal: name one with --journal (%w)", err)
		}
		name = filepath.Join(cache, "strake", fmt.Sprintf("migrate-%x.journal", sha256.Sum256([]byte(what)))[:32])
		if !o.DryRun {
			if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
				return nil, err
			}
		}
	}
	j, err := transfer.OpenJournal(name, what, o.DryRun)
	for i, s := range o.Sources { // exclude the journal itself, which changes during the copy
		o.Sources[i].Tree = s.Tree.(*transfer.Local).Without(realPath(name))
	}
	return j, err
}

type syncCmd struct {
	From string `arg:"" in:"volume,marked,echo" help:"Source directory: a local one, or strake:PATH in the volume."`
	To   string `arg:"" in:"volume,marked,echo" help:"Destination directory: strake:PATH, or a local one."`
	copyFlags
	Delete bool `help:"Remove from the destination what the source does not have, and keep no backups of replaced files."`
}

func (c *syncCmd) Run(g *globals) error {
	from, out := strings.CutPrefix(c.From, remoteMark)
	to, in := strings.CutPrefix(c.To, remoteMark)
	if in == out {
		return fsapi.Errorf(fsapi.Invalid, "one of the two is on the server, written as strake:/PATH, and the other a directory of this machine")
	}
	if c.From == "" || c.To == "" {
		return errEmptyPath
	}
	o, err := c.options(c.Delete)
	if err != nil {
		return err
	}
	if in {
		err = c.prepareUpload(g, &o, to, []string{filepath.Clean(from) + "/"})
	} else {
		err = c.prepareDownload(g, &o, from, to)
	}
	if err != nil {
		return err
	}
	state, err := c.loadState(&o)
	if err == nil && out && !o.DryRun {
		err = os.MkdirAll(o.Dest.String(), 0o755)
	}
	if err != nil {
		return err
	}
	o.LastRun, o.Backup = state.Synced, !c.Delete // --delete promises a destination that has only what the source has
	c.copied = func() {
		state.addMounts(&o) // an empty one has content now
		state.Synced = time.Now()
	}
	defer state.save(&o)
	return c.run(g, o)
}

// prepareDownload sets the source in the volume and the local destination in o.
// Mounted volumes and the server's own directories in the destination are excluded, because --delete would empty
// them.
func (f *copyFlags) prepareDownload(g *globals, o *transfer.Options, from, dir string) error {
	o.Sources = []transfer.Source{{Tree: transfer.NewRemote(g.client(), f.Volume, from).Resolved(g.ctx)}}
	if _, err := o.Sources[0].Root(g.ctx); err != nil { // before anything is made
		return err
	}
	dir, err := filepath.Abs(dir)
	o.Dest = transfer.NewLocal(dir).Without(slices.Concat(volumeMounts(dir), within(dir, storeDirs(g)))...)
	return err
}

// errDeleteWanted ends a run whose user has agreed to run it again with --delete.
var errDeleteWanted = errors.New("leftovers are to be deleted")

// run copies and verifies with a progress bar, and prints the report. It fails if a file could not be copied or
// differs.
func (f *copyFlags) run(g *globals, o transfer.Options) error {
	if f.DryRun && !g.JSON {
		o.OnChange = func(action, path string) { inert.Fprintf(g.out.w, "%s %s\n", action, path) }
	}
	run, err := transfer.New(g.ctx, o)
	if err != nil {
		return err
	}
	start := time.Now()
	if !f.VerifyOnly {
		if err := withProgress(g, o, run.Copy, func() (files, bytes, passed int64) {
			return run.Files.Load() + run.Same.Load(), run.Bytes.Load(), run.SameBytes.Load()
		}); err != nil {
			return err
		}
		if f.copied != nil {
			f.copied()
		}
	}
	rep := reportOf(run, f.DryRun, start)
	if n := len(rep.paths(transfer.Leftover)); n > 0 && !o.DryRun && interactive(g) {
		rep.print(os.Stderr)
		listPaths(os.Stderr, "no longer in the source", rep.paths(transfer.Leftover))
		if askYesNo(g, fmt.Sprintf("Move %s that earlier runs brought to the trash?", number(int64(n), "name"))) {
			return errDeleteWanted
		}
	}
	if f.VerifyOnly || f.verifies() && !f.DryRun {
		if err := withProgress(g, o, run.Verify, func() (files, bytes, passed int64) {
			return run.Verified.Load(), run.VerifiedBytes.Load(), 0
		}); err != nil {
			return err
		}
		rep = reportOf(run, f.DryRun, start)
		rep.judge(f.inUse)
	}
	rep.keepsEdits = o.Backup
	if err := rep.finish(g); err != nil {
		return err
	}
	return f.checkVerdict(g, rep.Erasable)
}
