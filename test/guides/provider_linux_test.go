package guides

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

const (
	oldBucket = "s3://family/strake?endpoint=http://old:9000&path-style=true"
	oldKeys   = "export AWS_ACCESS_KEY_ID=OLDKEY AWS_SECRET_ACCESS_KEY=OLDSECRET\n"
	newKeys   = "export AWS_ACCESS_KEY_ID=NEWKEY AWS_SECRET_ACCESS_KEY=NEWSECRET\n"
)

// providerMove is a server, two providers with keys of their own, and a spare machine for the recovery.
type providerMove struct {
	nas, spare, old *machine
	setURL, finish  string // blocks of the page
}

func newProviderMove(t *testing.T, setURL, finish string) *providerMove {
	t.Helper()
	gateway := servers.Find(t, "versitygw")
	all := machines(t, "nas", "spare", "old", "new")
	for _, m := range all[2:] {
		m.run("mkdir -p /srv/family")
		m.server = harness.Start(t, m.command(context.Background(), fmt.Sprintf(
			"echo $$ >/run/strake.pid; exec %s --access %[2]sKEY --secret %[2]sSECRET --port :9000 --quiet posix /srv", gateway, strings.ToUpper(m.name))))
		m.await(": </dev/tcp/localhost/9000", "")
	}
	all[0].installPackage()
	all[1].installPackage()
	return &providerMove{nas: all[0], spare: all[1], old: all[2], setURL: setURL, finish: finish}
}

// local points a block at the test's provider, and defines the page's variables.
func (v *providerMove) local(block string) string {
	return strings.ReplaceAll("OLD='"+oldBucket+"'\n"+v.setURL+block, "https://s3.new.example", "http://new:9000")
}

// addOldBucket starts a server with a photo on its disk and at the old provider.
func (v *providerMove) addOldBucket() {
	v.nas.run("systemctl start strake; echo OLDSECRET >secret\n" +
		"strake drive add cloud '" + oldBucket + "' --tier cold --mirror --access-key OLDKEY --secret-key-file secret\n" + putPhoto)
}

// replace runs a block that asks for the new secret key.
func (v *providerMove) replace(block string) {
	v.nas.t.Helper()
	v.nas.answer(v.local(block), []string{"NEWSECRET"}, "everything is copied")
}

// recoverElsewhere makes the new kit, kills the server, and reads the photo on a machine that has nothing but that kit.
func (v *providerMove) recoverElsewhere(keys string) {
	v.nas.t.Helper()
	v.nas.run(keys+v.finish, "nothing would be lost", "the kit opens the store")
	v.nas.run("systemctl stop strake")
	v.spare.write("kit.txt", v.nas.run("cat new-kit.txt"))
	v.spare.run(keys+"strake recover kit.txt --yes --server-gone", "clean")
	v.spare.run(keys+"systemctl start strake; strake cat /photos/a.jpg | sha256sum", v.nas.run("sha256sum <photo"))
}

func TestChangeProvider(t *testing.T) {
	needMachines(t)
	harness.NightlyOnly(t)
	t.Parallel()
	p := read(t, "guides/change-provider.md")
	setURL, replace, finish := p.sh("Change the bucket provider"), p.sh("Move a bucket drive"), p.sh("Finish with a new kit")
	const whole = "Move a store that is wholly in a bucket"
	moveData, backUp, restore, start := p.sh(whole), p.sh(whole), p.sh(whole), p.sh(whole)

	t.Run("a drive", func(t *testing.T) {
		v := newProviderMove(t, setURL, finish)
		v.addOldBucket()
		v.replace(replace)
		v.nas.run("strake status --verbose | grep -A2 '^bucket.*old:9000'", "KiB downloaded") // and not the photo, which is on the disk
		v.old.stop("KILL")
		v.recoverElsewhere("")
	})
	t.Run("a lost drive", func(t *testing.T) {
		v := newProviderMove(t, setURL, finish)
		v.addOldBucket()
		v.old.stop("KILL")
		v.replace(replace)
		v.recoverElsewhere("")
	})
	t.Run("a lost drive with the only copy", func(t *testing.T) {
		v := newProviderMove(t, setURL, finish)
		v.addOldBucket()
		v.nas.run("strake mkdir /archive; strake policy set /archive copies=cold:1; head -c 3M /dev/urandom | strake put - /archive/film; strake flush --copies")
		v.old.stop("KILL")
		v.nas.answer(v.local("! "+replace), []string{"NEWSECRET"})
		v.nas.run("strake drive only cloud-old", "/archive/film")
	})
	t.Run("a whole store", func(t *testing.T) {
		v := newProviderMove(t, setURL, finish)
		v.nas.run(v.local(oldKeys + `printf '[engine]\nkind = "bucket"\nurl = "%s"\n' "$OLD" >>/etc/strake/strake.toml; systemctl start strake; ` + putPhoto))
		v.replace(moveData)
		v.nas.run(v.local(oldKeys + backUp))
		v.nas.run(v.local(oldKeys+restore), "clean")
		v.old.stop("KILL")
		v.nas.run(newKeys + "sed -i s/old:9000/new:9000/ /etc/strake/strake.toml\n" + start + checkPhoto)
		v.recoverElsewhere(newKeys)
	})
}
