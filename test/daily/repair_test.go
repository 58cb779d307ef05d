//go:build linux

package daily

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

// Earlier releases gave uploads to root, as a server that runs as root does.
func TestOwnersAreRepaired(t *testing.T) {
	if !harness.OwnSamba(t) {
		return
	}
	h := newHome(t)
	h.run(t, "init")
	asRoot := harness.Serve(t, exec.Command(h.program, "serve", "--data", h.dir+"/data", "--listen", "off", "--mount", h.mount))
	h.shell(t, h.dir, nil, []string{
		"strake() { ./strake --data data \"$@\"; }",
		"strake user create --person ben --password-file password",
		"strake folder share /family --everybody --write --create",
		"cd files; mkdir -p family/trip photos system/etc; touch family/trip/list family/carls home/ben/diary photos/beach system/etc/passwd system/www",
		"chown 33:33 family/carls system/www",
		"mkdir family/deleted family/saved; touch family/deleted/a family/saved/b; rm -r family/deleted",
		"cd ..; strake snapshot create old",
	})
	must(t, asRoot.Stop())
	h.shell(t, h.dir, nil, []string{"chown -R owner data"})

	h.serve(t)
	await := func(uid uint32, names ...string) {
		t.Helper()
		for _, name := range names {
			harness.Eventually(t, name, func() error {
				var st unix.Stat_t
				if err := unix.Lstat(h.mount+name, &st); err != nil || st.Uid == uid {
					return err
				}
				return fmt.Errorf("it belongs to uid %d, want %d", st.Uid, uid)
			})
		}
	}
	await(ownerID, "/family", "/family/trip", "/family/trip/list", "/home", "/home/ben", "/home/ben/diary", "/photos", "/photos/beach")
	harness.Until(t, "the repair has ended", func() bool { return strings.Contains(h.server.Output(), "now belong to the server's user") })
	await(0, "/system", "/system/etc/passwd")
	await(33, "/family/carls", "/system/www")
	h.shell(t, h.mount, asOwner, []string{"echo more >>family/trip/list", "mv photos/beach family/trip"})

	h.run(t, "trash", "restore", "/family/deleted")
	await(ownerID, "/family/deleted", "/family/deleted/a")
	h.run(t, "snapshot", "restore", "old", "/family/saved", "--to", "/family/copy")
	await(ownerID, "/family/copy", "/family/copy/b")

	// The client of an export may claim the owner's uid.
	write(t, h.dir+"/export.toml", "[[export]]\npath = '/'\n")
	h.run(t, "config", "set", "--file", h.dir+"/export.toml")
	await(0, "/home/ben")
}
