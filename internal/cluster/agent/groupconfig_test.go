package agent

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/object/url"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// TestGroupConfig: a group keeps its things, and until it is converted listens, elsewhere than the node's own server, and opens with the same
// keys. What is valid for the node is valid for the group.
func TestGroupConfig(t *testing.T) {
	c, err := config.Parse([]byte(`
[data]
dir = "/data"
password_file = "/secret"
[cluster]
listen = ":7425"
address = "nas.example:17425"
site = "cellar"
[rest]
listen = "0.0.0.0:7420"
[nbd]
listen = ":10809"
[backup]
to = ["/mnt/usb/backup", "s3://bucket/backup?region=eu-1"]
[[drive]]
name = "disk1"
path = "/mnt/disk1"
[[notify.webhook]]
name = "phone"
url = "https://example.org/x"
`), func(string) string { return "" })
	if err != nil {
		t.Fatal(err)
	}
	g, err := GroupConfig(c, 3, "nas2", c.Drives)
	if err := errors.Join(err, useOwnPort(&g)); err != nil {
		t.Fatal(err)
	}
	if err := g.Validate(); err != nil {
		t.Errorf("the configuration of a group is refused: %v", err)
	}
	for what, is := range map[string][2]string{
		"data": {g.Data.Dir, "/data/groups/3"}, "password": {g.Data.PasswordFile, "/secret"}, "name": {g.Cluster.Name, "nas2"}, "site": {g.Cluster.Site, "cellar"},
		"listen": {g.Cluster.Listen, ":7428"}, "address": {g.Cluster.Address, "nas.example:17428"}, "HTTP": {g.Rest.Listen, "off"}, "NBD": {g.NBD.Listen, "off"},
		"drive": {g.Drives[0].Path, "/mnt/disk1/.strake/groups/3"}, "backup": {g.Backup.To[0], "/mnt/usb/backup/.strake/groups/3"}, "bucket": {g.Backup.To[1], "s3://bucket/backup/.strake/groups/3?region=eu-1"},
	} {
		if is[0] != is[1] {
			t.Errorf("%s is %q, want %q", what, is[0], is[1])
		}
	}
	if len(g.Notify.Webhooks) > 0 || g.HasDrive(g.Drives[0].Path) {
		t.Errorf("%+v %v", g.Notify, g.Typed)
	}
	if c.Drives[0].Path != "/mnt/disk1" || c.Backup.To[0] != "/mnt/usb/backup" {
		t.Errorf("the node's own configuration was changed: %+v %v", c.Drives, c.Backup.To)
	}

}

func TestGroupPort(t *testing.T) {
	for _, at := range []string{"", "x", ":0", ":65535", "host:port"} {
		if got, err := groupPort(at, 1); err == nil {
			t.Errorf("%q gives %q", at, got)
		}
	}
	if got, err := groupPort("[::1]:7425", 2); err != nil || got != "[::1]:7427" {
		t.Errorf("%q, %v", got, err)
	}
}

// TestGroupPlace: neither of two stores takes what the other has on a disk or in a bucket for its own, whichever was there first
// or is opened anew.
func TestGroupPlace(t *testing.T) {
	ctx := t.Context()
	owner := func(store byte) *identity.Owner {
		return &identity.Owner{Store: identity.StoreID{store}, Host: "nas", Since: time.Unix(1e9, 0).UTC()}
	}
	onDisk := func(where string, store byte) (drive.Drive, error) {
		if _, err := dir.ReadIdentity(osfs.OS{}, where); err != nil {
			if err := dir.Init(osfs.OS{}, where, identity.Identity{ID: drives.NewID(), Created: time.Unix(1e9, 0), Role: identity.Drive}); err != nil {
				return nil, err
			}
		}
		return dir.Open(dir.Options{Path: where, Owner: owner(store), Reserve: -1})
	}
	inBucket := func(where string, store byte) (drive.Drive, error) {
		s, err := url.All().Open(ctx, where, url.Secrets{}, provider.Options{})
		if err != nil {
			return nil, err
		}
		if _, err := bucket.ReadIdentity(ctx, s); err != nil {
			if err := bucket.Init(ctx, s, identity.Identity{ID: drives.NewID(), Created: time.Unix(1e9, 0), Role: identity.Drive}); err != nil {
				return nil, err
			}
		}
		return bucket.Open(ctx, bucket.Options{Store: s, Owner: owner(store)})
	}
	for name, c := range map[string]struct {
		first string
		open  func(where string, store byte) (drive.Drive, error)
	}{"disk": {filepath.Join(t.TempDir(), "disk"), onDisk}, "bucket": {"file://" + t.TempDir(), inBucket}} {
		second, err := GroupPlace(c.first, 1)
		if err != nil {
			t.Fatal(err)
		}
		for round := range 2 {
			for store, where := range []string{c.first, second} {
				d, err := c.open(where, byte(store+1))
				if err != nil {
					t.Fatalf("%s: open %s: %v", name, where, err)
				}
				blob := "seg/" + strings.Repeat(string(rune('a'+store)), 4)
				if round == 0 {
					if err := d.Replace(ctx, blob, []byte("data")); err != nil {
						t.Fatal(err)
					}
				}
				var found []string
				err = d.List(ctx, "", "", func(b drive.Blob) error {
					found = append(found, b.Name)
					return nil
				})
				if err != nil || !slices.Equal(found, []string{blob}) {
					t.Errorf("%s: store %d finds %v (%v), and has %s", name, store, found, err, blob)
				}
				if err := d.Close(); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}

// TestGroupDiskAway: what a group has is not made anew where a disk is not mounted.
func TestGroupDiskAway(t *testing.T) {
	empty := t.TempDir() // the mount point
	c := config.Default()
	c.Data.Dir = t.TempDir()
	g, err := GroupConfig(c, 1, "nas1", []config.Drive{config.NewDrive("disk1", empty)})
	if err != nil {
		t.Fatal(err)
	}
	n := datadir.New(g, slog.New(slog.DiscardHandler))
	if err := os.MkdirAll(n.Dir.Cluster(), 0o700); err != nil {
		t.Fatal(err)
	}
	p, err := newDriveDirs(&n, remote.NewServer(remote.ServerOptions{FS: n.FS, FallbackTermDir: t.TempDir(), Clock: n.Clock}), true)
	if err != nil {
		t.Fatal(err)
	}
	p.probeAll()
	if o := p.offers[0]; o.ID != 0 || !strings.Contains(o.Error, "mount the disk") {
		t.Errorf("%+v", o)
	}
	if names, _ := os.ReadDir(empty); len(names) > 0 {
		t.Errorf("there is %v now", names)
	}
	if err := os.MkdirAll(g.Drives[0].Path, 0o700); err != nil { // as the node's own server does when the disk is there
		t.Fatal(err)
	}
	p.probeAll()
	if o := p.offers[0]; o.ID == 0 || o.Error != "" {
		t.Errorf("%+v", o)
	}
}
