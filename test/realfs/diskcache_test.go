//go:build linux

package realfs

import (
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/diskcache"
	"github.com/strakefs/strake/internal/backend/drive/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
)

// TestDiskCache takes the disk of a read cache away, and returns it.
func TestDiskCache(t *testing.T) {
	forEach(t, []fileSystem{ext4, xfs}, func(t *testing.T, f fileSystem) {
		on, ctx := f.make(t), t.Context()
		log, err := os.Create(tempDir(t) + "/log")
		must(t, err)
		defer log.Close()
		c, err := diskcache.Open(diskcache.Options{
			Drive: mem.New(mem.Options{Info: drive.Info{ID: 1}}), Dir: on.at + "/cache", Bytes: 64 << 20, WriteThrough: true,
			Watch: 10 * time.Millisecond, Log: slog.New(slog.NewTextHandler(log, nil)),
		})
		must(t, err)
		defer c.Close()
		awaitLog := func(text string, times int) {
			t.Helper()
			harness.Until(t, "the log says: "+text, func() bool {
				all, _ := os.ReadFile(log.Name())
				return strings.Count(string(all), text) == times
			})
		}
		must(t, putFilm(ctx, c, blob))

		for i, leave := range []func(*testing.T, *disk){pull, detach} {
			must(t, putFilm(ctx, c, "seg/00/deleted"))
			dir, err := os.Open(on.at)
			must(t, err)
			must(t, unix.Syncfs(int(dir.Fd())))

			on.cut()
			harness.Until(t, "the file system gives up", func() bool {
				_ = unix.Syncfs(int(dir.Fd())) // it does only once it has failed to write its journal
				return dir.Chmod(0o700) != nil
			})
			must(t, dir.Close())
			leave(t, on)
			must(t, readFilm(ctx, c, blob))
			must(t, putFilm(ctx, c, "seg/00/new"))
			must(t, readFilm(ctx, c, "seg/00/new"))
			must(t, errors.Join(c.Delete(ctx, "seg/00/new"), c.Delete(ctx, "seg/00/deleted")))
			awaitLog("is offline", i+1)

			remount(t, on)
			awaitLog("is online again", i+1)
			before := c.Stats()
			must(t, readFilm(ctx, c, blob))
			if now := c.Stats(); now.Hits == before.Hits || now.Misses != before.Misses || now.Bad != 0 {
				t.Errorf("the pages are not reused: %+v, then %+v", before, now)
			}
			if _, err := c.ReadAt(ctx, "seg/00/deleted", 0, make([]byte, 1)); !errors.Is(err, fsapi.NotExist) {
				t.Errorf("a blob that was deleted during the outage: %v", err)
			}
		}
	})
}

// TestDiskCacheAbsentAtStart starts a server whose cache is on a disk that fstab lists, but that is not mounted.
func TestDiskCacheAbsentAtStart(t *testing.T) {
	harness.Slow(t)
	harness.Root(t)
	at, s := tempDir(t), newServer(t, "cached", &disk{drive: tempDir(t)})
	config, err := os.ReadFile(s.machine.Path("strake.toml"))
	must(t, err)
	must(t, os.WriteFile(s.machine.Path("strake.toml"), append(config, "cache = \"128MiB\"\n[disk_cache]\ndir = \""+at+"/cache\"\n"...), 0o600))
	must(t, os.WriteFile(s.machine.Path("fstab"), []byte("LABEL=ssd "+at+" xfs nofail 0 0\n"), 0o600))
	s.startAfter("mount --bind " + s.machine.Path("fstab") + " /etc/fstab")
	must(t, s.addFile())
	s.checkAll()
	expectEmpty(t, at)
	if !strings.Contains(s.Output(), at+" is not mounted") {
		t.Errorf("the log does not name the disk: %s", s.Output())
	}
}

// startAfter starts the server in a mount namespace of its own, after a shell command has run there.
func (s *server) startAfter(prepare string) {
	cmd := s.machine.Command(harness.Tool(s.t, "unshare"), "--mount", "sh", "-c", prepare+` && exec "$@"`, "sh",
		s.program, "serve", "--config", s.machine.Path("strake.toml"))
	cmd.Env = s.command().Env
	s.Process = harness.Serve(s.t, cmd)
}
