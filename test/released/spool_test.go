package released

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/test/harness"
)

// TestSpoolIsStillDelivered: the next mount sends all that make-spool has left in the spool of a release.
func TestSpoolIsStillDelivered(t *testing.T) {
	isolate(t, "*/spool.tar.gz", func(c *cluster) {
		c.data = clusterRoot + "/nas"
		c.server = harness.Serve(c, c.serveCommand("nas"))
		c.says("the first draft", "cat", "/replaced")
		c.data = clusterRoot + "/client"
		c.strake("mount", c.dir, "--server", "http://127.0.0.1:7420", "--token-file", clusterRoot+"/nas/token")
		c.says("everything is saved", "spool")

		got := map[string]string{}
		c.must(filepath.Walk(c.dir, func(name string, info fs.FileInfo, err error) error {
			if err != nil || name == c.dir {
				return err
			}
			content, _ := os.Readlink(name)
			if info.Mode().IsRegular() {
				content = read(c.T, name)
			}
			got[strings.TrimPrefix(name, c.dir)] = fmt.Sprint(info.Mode(), " ", content)
			return nil
		}))
		want := map[string]string{
			"/replaced":           "-rw-r--r-- the second",
			"/appended":           "-rw-r--r-- the first draft, continued",
			"/patched":            "-rw-r--r-- THE first draft",
			"/large":              "-rw-r--r-- " + strings.Repeat("0123456789", 7000),
			"/new":                "drwxr-xr-x ",
			"/new/new name":       "-rw-r--r-- renamed",
			"/new/link":           "Lrwxrwxrwx private/script",
			"/new/private":        "drwx------ ",
			"/new/private/script": "-rwxr-x--- deferred",
		}
		if diff := cmp.Diff(want, got); diff != "" {
			c.Fatalf("the volume differs (-want +got):\n%s", diff)
		}
		script, err := os.Stat(c.dir + "/new/private/script")
		if c.must(err); script.ModTime().Unix() != 1e9 {
			c.Errorf("the script has the time %v", script.ModTime())
		}
		c.strake("umount", c.dir)
		c.says("no spool has unsent files", "spool")
		c.stop()
	})
}
