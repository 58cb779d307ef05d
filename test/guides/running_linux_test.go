package guides

import (
	"testing"
)

func TestDrives(t *testing.T) {
	m := machines(t, "nas")[0]
	p := read(t, "guides/drives.md")
	m.disks("/mnt/disk2", "/mnt/disk3", "/mnt/disk4", "/mnt/new")
	// Write-back in the middle of a slow upload cuts a chunk, and a backup repairs only equal chunks.
	m.write("strake.toml", `write.flush_age = "1h"`)
	const serve = "strake serve --config strake.toml"
	m.serve(serve)
	m.run(p.sh("Add a drive"))
	m.run("strake drive add disk3 /mnt/disk3/strake; head -c 8M /dev/urandom >big; strake put big /big; strake flush --copies")
	m.run(p.sh("Drives: disks that die, fill up or move"), "disk3")

	m.stop("TERM")
	m.run("umount /mnt/disk3")
	m.disks("/mnt/disk3")
	m.serve(serve)
	m.run(p.sh("A disk died"))
	m.run(p.sh("A disk is failing"))
	m.run(p.sh("A disk is full"))

	m.stop("TERM")
	m.run("mkdir /mnt/elsewhere; mount --move /mnt/new /mnt/elsewhere")
	m.serve(serve)
	m.run(p.sh("A disk is mounted at another place now"))
	m.run(p.sh("Remove a drive"))
	m.await(p.sh("Remove a drive"), "")
	m.run(p.sh("A drive belongs to another store"))
	m.run("strake cat /big | cmp - big")

	m.run("mkdir -p /mnt/backup/photos; cp big /mnt/backup/photos; strake sync /mnt/backup/photos strake:/photos")
	m.stop("TERM")
	m.run("rm -rf /mnt/disk?/strake/seg/* /var/lib/strake/drives/main/seg/*")
	m.serve(serve)
	m.run("if strake cat /big >/dev/null; then false; fi")
	m.run(p.sh("Some files are lost"))
	m.run("strake cat /photos/big | cmp - big; strake cat /big | cmp - big")
}
