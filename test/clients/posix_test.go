package clients

import (
	"fmt"
	"os"
	"testing"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/posix"
)

// cannot are tests of the table that a protocol cannot pass, with the reason.
var cannot = map[string]map[string]string{
	"nfs3": {
		"Acl":               "NFS 3 carries no POSIX ACLs",
		"AclDefault":        "NFS 3 carries no POSIX ACLs",
		"RenameFlags":       "NFS 3 has no flags of renames",
		"SeekHole":          "NFS 3 does not tell where holes are",
		"Times":             "NFS 3 has no times before 1970",
		"UnlinkOpen":        "the client renames a file that is deleted while it is open",
		"WriteClearsSetuid": "the client writes as the user who opened the file",
		"Xattr":             "NFS 3 has no extended attributes",
	},
	"nfs4": {
		"Acl":               "NFS 4 has ACLs of its own: see TestNFS4",
		"AclDefault":        "NFS 4 has ACLs of its own: see TestNFS4",
		"Fallocate":         "NFS 4.2 cannot allocate without changing the size: see TestNFS4",
		"RenameFlags":       "NFS 4 has no flags of renames",
		"UnlinkOpen":        "the client renames a file that is deleted while it is open",
		"WriteClearsSetuid": "the client writes as the user who opened the file",
	},
	"9p": {
		"Mmap":              "with cache=mmap, read(2) does not see what is in a mapping until that is written back",
		"RenameFlags":       "9P has no flags of renames",
		"SeekHole":          "9P does not tell where holes are",
		"Times":             "Linux 6.1 keeps whole seconds, and none before 1970",
		"WriteClearsSetuid": "the client writes as the user who opened the file",
	},
}

// TestPosixNFS runs the table of POSIX tests where a kernel has mounted a server by NFS 3.
func TestPosixNFS(t *testing.T) { posixVia(t, "nfs3", "--via nfs -o vers=3") }

// TestPosixNFS4 does so by NFS 4.2.
func TestPosixNFS4(t *testing.T) { posixVia(t, "nfs4", "--via nfs -o vers=4.2") }

// TestPosix9P does so by 9P.
func TestPosix9P(t *testing.T) { posixVia(t, "9p", "--via 9p") }

func posixVia(t *testing.T, protocol, flags string) {
	r := serve(t)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	t.Log(r.Run(fmt.Sprintf(`set -e
rpcbind
%s mount %s --server server /mnt/strake
STRAKE_VIA=%s STRAKE_LONG=%q STRAKE_NIGHTLY=%q %s -test.run '^TestTable$' -test.v`, r.strake, flags, protocol, os.Getenv("STRAKE_LONG"), os.Getenv("STRAKE_NIGHTLY"), self)))
}

// TestTable is the part of those that runs in the machine.
func TestTable(t *testing.T) {
	via := os.Getenv("STRAKE_VIA")
	if via == "" {
		t.Skip("it runs in the machines of other tests")
	}
	rounds := harness.Size(20, 40) // system calls are slow in user-mode Linux
	if os.Getenv("STRAKE_LONG") != "" {
		rounds = 400
	}
	posix.Run(t, "/mnt/strake", posix.Options{Names: harness.Size(300, 1000), Rounds: rounds, Skip: cannot[via]})
}
