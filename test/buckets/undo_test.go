package buckets

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// TestMinIOUndo: a tree on two disks and in a bucket is whole after a wrong rollback, a gc and an undo. So is its copy in
// the bucket alone.
func TestMinIOUndo(t *testing.T) {
	isolated(t, func() {
		startMinIO(t)
		source, disks := filepath.Join(os.Getenv("GOROOT"), "src"), t.TempDir()
		m := newMachine(t)
		mount := m.mount()
		restore := func(flags ...string) {
			must(t, m.server.Stop())
			m.run(append([]string{"meta", "restore"}, flags...)...)
			mount = m.mount()
		}
		for _, name := range []string{"disk1", "disk2"} {
			m.run("drive", "add", name, filepath.Join(disks, name), "--tier=warm", "--domain", name)
		}
		m.addBucket("undo", "warm:2,cold:1")
		m.run("policy", "set", "/", "trash=off")
		kit := m.saveKit()
		run(t, "cp", "-a", source+"/image", mount)
		m.run("flush", "--copies")
		at := time.Now().UTC().Format(time.RFC3339Nano)
		run(t, "cp", "-a", source+"/net", mount)
		m.run("flush", "--copies")

		restore("--at", at)
		compareTrees(t, source, mount, []string{"image"})
		m.refuses("no such file", "stat", "/net/http")
		run(t, "rm", "-r", mount+"/image")
		run(t, "cp", "-a", source+"/archive", mount)
		m.run("gc", "--now")

		restore("--undo")
		m.run("gc", "--now")
		compareTrees(t, source, mount, []string{"image", "net"})
		run(t, "sh", "-c", `diff -r "$1"/archive "$2"/lost+found/before-undo-*/archive`, "-", source, mount)
		m.run("flush", "--copies")
		m.run("fsck", "--online", "--deep")

		m.destroy()
		must(t, os.RemoveAll(disks))
		out := t.TempDir()
		newMachine(t).run("extract", kit, "-V", "main", "--to", out)
		compareTrees(t, source, out, []string{"image", "net"})
	})
}
