package datadir

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/osfs"
)

func TestVitalFileActsAsOne(t *testing.T) {
	root := Layout{Path: t.TempDir()}
	l, fs := root.Group(1), root.FS()
	for _, end := range []func(string) error{fs.Remove, fs.RemoveAll, func(p string) error { return fs.Rename(p, root.Path+"/aside") }} {
		if err := errors.Join(fs.MkdirAll(l.Cluster(), 0o700), osfs.ReplaceFile(fs, l.Voter(), []byte("{}"), 0o600), os.Remove(l.Voter())); err != nil {
			t.Fatal(err)
		}
		data, err := osfs.ReadFile(fs, l.Voter())
		if names, _ := fs.ReadDir(l.Cluster()); string(ditto.Unseal(data)) != "{}" || len(names) != 1 || names[0] != "voter" || !osfs.Exists(fs, l.Voter()) {
			t.Errorf("with only the copy: read %q, %v; listed %q", data, err, names)
		}
		err = end(l.Voter())
		if left, _ := os.ReadDir(l.Cluster()); err != nil || len(left) > 0 {
			t.Errorf("%v, and left %v", err, left)
		}
	}
}

func TestPasswordCopyGoesOnlyAfterAMove(t *testing.T) {
	for name, c := range map[string]struct {
		given, link bool
		mode        Mode
		wantCopy    bool
	}{
		"lost, and a key file opens": {mode: OpenOrCreate, wantCopy: true},
		"given to a tool":            {given: true, mode: OpenExisting, wantCopy: true},
		"given to the server":        {given: true, mode: OpenOrCreate},
		"linked":                     {link: true, mode: OpenOrCreate},
	} {
		l, moved, cfg := Layout{Path: t.TempDir()}, filepath.Join(t.TempDir(), "moved"), config.Default()
		cfg.Data.Dir, cfg.Keys.File, cfg.Keys.Wrap = l.Path, moved+".key", "password,file"
		open := func(mode Mode) error {
			n := New(cfg, slog.New(slog.DiscardHandler))
			return errors.Join(n.Open(t.Context(), mode), n.CloseLayers())
		}
		err := errors.Join(open(OpenOrCreate), os.Rename(l.Password(), moved))
		if c.given {
			cfg.Data.PasswordFile = moved
		}
		if c.link {
			err = errors.Join(err, os.Symlink(moved, l.Password()))
		}
		err = errors.Join(err, open(c.mode))
		first, second := osfs.Exists(osfs.OS{}, l.Password()), osfs.Exists(osfs.OS{}, l.Password()+ditto.Suffix)
		if err != nil || first == c.given || second != c.wantCopy {
			t.Errorf("%s: %v; the password exists: %v, its copy: %v", name, err, first, second)
		}
	}
}
