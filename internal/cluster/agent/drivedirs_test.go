package agent

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/store/datadir"
)

// An empty directory becomes a drive once. When its disk is not mounted any more, the empty mount
// point does not become another.
func TestLentPlaces(t *testing.T) {
	disk := filepath.Join(t.TempDir(), "disk")
	cfg := config.Default()
	cfg.Data.Dir = t.TempDir()
	cfg.Drives = []config.Drive{config.NewDrive("one", disk)}
	if err := os.Mkdir(filepath.Join(cfg.Data.Dir, "cluster"), 0o700); err != nil {
		t.Fatal(err)
	}
	open := func() remote.Offer {
		t.Helper()
		n := datadir.New(cfg, slog.New(slog.DiscardHandler))
		lender := remote.NewServer(remote.ServerOptions{FS: n.FS, Clock: n.Clock})
		p, err := newDriveDirs(&n, lender, false)
		if err != nil {
			t.Fatal(err)
		}
		p.probeAll()
		return lender.Offers()[0]
	}
	first := open()
	if first.ID == 0 || first.Error != "" || first.Path != disk || first.ReserveBytes != 1<<30 {
		t.Fatalf("offered %+v", first)
	}
	if err := os.Rename(disk, disk+".away"); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if o := open(); o.ID != 0 || !strings.Contains(o.Error, "mount its disk") {
			t.Errorf("without its disk: %+v", o)
		}
		_ = os.Mkdir(disk, 0o700) // the mount point
	}
	if err := os.Remove(disk); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(disk+".away", disk); err != nil {
		t.Fatal(err)
	}
	if o := open(); o.ID != first.ID {
		t.Errorf("back again: %+v", o)
	}
	cfg.Drives = append(cfg.Drives, config.NewDrive("bucket", "s3://bucket"))
	n := datadir.New(cfg, nil)
	if _, err := newDriveDirs(&n, nil, false); err == nil {
		t.Error("a node lends a bucket")
	}
}

// Once a disk that spins down is found, probes no longer read it.
func TestProbesLetADiskSleep(t *testing.T) {
	cfg := config.Default()
	cfg.Data.Dir = t.TempDir()
	cfg.Drives = []config.Drive{config.NewDrive("awake", filepath.Join(t.TempDir(), "a")), config.NewDrive("asleep", filepath.Join(t.TempDir(), "b"))}
	cfg.Drives[1].Spindown = true
	if err := os.Mkdir(filepath.Join(cfg.Data.Dir, "cluster"), 0o700); err != nil {
		t.Fatal(err)
	}
	n := datadir.New(cfg, slog.New(slog.DiscardHandler))
	lender := remote.NewServer(remote.ServerOptions{FS: n.FS, Clock: n.Clock})
	p, err := newDriveDirs(&n, lender, false)
	if err != nil {
		t.Fatal(err)
	}
	for i, d := range cfg.Drives {
		p.probe(i)
		if err := os.Rename(d.Path, d.Path+".away"); err != nil { // a probe that reads it would notice
			t.Fatal(err)
		}
		p.probe(i)
		if o := lender.Offers()[i]; (o.ID != 0) != d.Spindown {
			t.Errorf("offered %+v", o)
		}
	}
}
