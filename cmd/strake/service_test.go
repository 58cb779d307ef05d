package main

import (
	"os/user"
	"strings"
	"testing"
)

// The service has the user and the store that 'strake serve' had, also if it is installed with sudo.
func TestServiceJob(t *testing.T) {
	ann, root := &user.User{Uid: "501", Username: "ann", HomeDir: "/Users/ann"}, &user.User{Uid: "0", Username: "root", HomeDir: "/var/root"}
	for _, c := range []struct {
		s               service
		data, user, log string
	}{
		{service{user: ann}, defaultData(), "", "/Users/ann/Library/Logs/strake.log"},
		{service{user: ann, boot: true}, "/Users/ann/.local/share/strake", "ann", "/Users/ann/Library/Logs/strake.log"},
		{service{user: root, boot: true}, defaultData(), "", "/Library/Logs/strake.log"},
	} {
		j := (&serviceInstallCmd{Mount: "/m"}).job(c.s, "/bin/strake", c.s.defaultData())
		if strings.Join(j.Args, " ") != "/bin/strake serve --data "+c.data+" --mount /m" || j.User != c.user || j.Log != c.log {
			t.Errorf("%+v: %+v", c, j)
		}
	}
}
