package main

import (
	"strings"
	"testing"
)

// TestHelperArgs calls the program as mount(8) does.
func TestHelperArgs(t *testing.T) {
	for in, want := range map[string]string{
		"/usr/bin/strake ls -l /": "ls -l /",
		"/sbin/mount.fuse.strake /var/lib/strake /srv -o rw,noatime,volume=media": "mount --data /var/lib/strake --volume media --options=rw,noatime -- /srv",
		"/sbin/mount.fuse.strake strake /srv -n -o rw":                            "mount --options=rw -- /srv",
		"/sbin/mount.strake /d /srv -t strake":                                    "mount --data /d --options= -- /srv",
		"/sbin/mount.strake https://nas:7420 /srv -o rw,token_file=/t,ca=/c":      "mount --server https://nas:7420 --token-file /t --ca /c --options=rw -- /srv",
		"/sbin/mount.strake nas:/ /srv -o username=ann,secret_file=/s,uid=7":      "mount --server nas --user ann --secret-file /s --options=uid=7 -- /srv",
		"/sbin/mount.strake nas:/photos /srv -o _netdev":                          "mount --server nas --volume photos --options=_netdev -- /srv",
		"/sbin/mount.strake /d /srv -sf -o ro":                                    "version",
		"/sbin/umount.fuse.strake /srv -l":                                        "spool umount -- /srv -l",
		"/sbin/mount.strake /d":                                                   "mount --help",
	} {
		if got := strings.Join(helperArgs(strings.Fields(in)), " "); got != want {
			t.Errorf("%s: %s, want %s", in, got, want)
		}
	}
}
