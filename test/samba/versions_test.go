package samba

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// enable runs strake samba enable, until the users can connect.
func (h *household) enable(flags ...string) *harness.Process {
	h.t.Helper()
	p := harness.Start(h.t, exec.Command(h.strake, append([]string{"--data", h.data, "samba", "enable", "--foreground"}, flags...)...))
	harness.Until(h.t, "the share is announced", func() bool { return strings.Contains(p.Output(), "People open") })
	return p
}

// versions are the times that Windows would offer a user, the oldest first.
func (h *household) versions(login, path string) []string {
	h.t.Helper()
	times := regexp.MustCompile(`@GMT-[-0-9.]+`).FindAllString(h.await(login, "strake", "allinfo "+path, "create_time"), -1)
	slices.Sort(times)
	return slices.Compact(times)
}

// setting is a parameter as Samba reads it.
func (h *household) setting(section, name string) string {
	h.t.Helper()
	out, _ := exec.Command("testparm", "-s", "--section-name="+section, "--parameter-name="+name).Output()
	return strings.ToLower(strings.TrimSpace(string(out)))
}

func TestPreviousVersionsAndTimeMachine(t *testing.T) {
	if !harness.OwnSamba(t) {
		return
	}
	h := newHousehold(t)
	h.server = harness.Serve(t, exec.Command(h.strake, "serve", "--data", h.data, "--listen", "off"))
	// As an earlier release wrote it. testparm warns of any other share without the module fruit.
	h.sh("vfs objects = fruit streams_xattr\n# BEGIN strake samba: 'strake samba enable' replaces these lines, 'strake samba disable' removes them\n"+
		"[strake]\n\tpath = /run/strake-samba/%u\n\tfruit:nfs_aces = no\n# END strake samba\n", "tee", "-a", conf)
	follower := h.enable("--time-machine", "3GiB")
	if out := h.sh("", "testparm", "-s"); strings.Count(out, "fruit:nfs_aces") != 1 || h.setting("global", "fruit:nfs_aces") != "no" ||
		regexp.MustCompile(`(?i)warning|error|unknown|found in service section`).MatchString(out) {
		t.Errorf("testparm says\n%s", out)
	}
	for _, name := range []string{"anna", "bob", "boss"} {
		h.run("user", "add", name, h.password("a long secret"))
	}
	h.run("user", "set", "boss", "--policy", "admin")
	const anna, bob, boss = "anna%a long secret", "bob%a long secret", "boss%a long secret"
	previousVersions(h, anna, bob, boss)

	// Each person has a disk of that size for backups, which neither the trash nor snapshots outgrow.
	const backups = "strake-timemachine"
	if h.setting(backups, "fruit:time machine") != "yes" || h.setting("strake", "fruit:time machine") != "no" {
		t.Errorf("the shares are\n%s", h.sh("", "testparm", "-s"))
	}
	band := h.local("band", []byte("a band"))
	h.await(anna, backups, "du", "3145728 blocks of size 1024")
	h.await(anna, backups, "mkdir Mac.sparsebundle; put "+band+` Mac.sparsebundle\0; put `+band+` 1; put `+band+` 0:note; del 1; get Mac.sparsebundle\0 -`, "a band")
	if out := h.await(bob, backups, "ls", "blocks available"); strings.Contains(out, "Mac") {
		t.Errorf("bob sees %s", out)
	}
	volume := regexp.MustCompile(`timemachine-anna-\w+`).FindString(h.run("volume", "list"))
	if out := h.run("trash", "list", "--volume", volume); strings.Contains(out, "/1") {
		t.Errorf("a deleted band is kept: %s", out)
	}

	// A new size holds for the backups that are there. Without one, they are no longer offered.
	if err := follower.Stop(); err != nil {
		t.Fatal(err)
	}
	follower = h.enable("--time-machine", "2GiB")
	h.await(anna, backups, "du", "2097152 blocks of size 1024")
	h.await(anna, backups, `get Mac.sparsebundle\0 -`, "a band")
	h.run("user", "delete", "anna")
	h.run("user", "add", "anna", "--keep-folder", h.password("another person"))
	if out := h.await("anna%another person", backups, "ls", "blocks available"); strings.Contains(out, "Mac") {
		t.Errorf("a later anna sees %s", out)
	}
	if got := h.versions("anna%another person", `home\anna`); len(got) > 0 {
		t.Errorf("a later anna is offered %s", got)
	}
	if err := follower.Stop(); err != nil {
		t.Fatal(err)
	}
	if out := h.enable().Output(); !strings.Contains(out, "Macs no longer back up") {
		t.Errorf("without --time-machine: %s", out)
	}
	h.await(bob, backups, "ls", "NT_STATUS_BAD_NETWORK_NAME")
}

// previousVersions checks that people get the past of what they may read now, and could read then.
func previousVersions(h *household, anna, bob, boss string) {
	h.t.Helper()
	const plan = `home\anna\trip\Plan.txt`
	put := func(text string) {
		h.await(anna, "strake", "put "+h.local("x", []byte(text))+" "+plan+"; get "+plan+" -", text)
	}
	h.await(anna, "strake", `mkdir home\anna\trip; put `+h.local("x", []byte("deleted since"))+` home\anna\trip\gone; ls home\anna\trip\*`, "gone")
	const mapped = `home\anna\trip\10` + "\uf022" + `30\note` // as a Mac sends 10:30
	h.await(anna, "strake", "mkdir "+strings.TrimSuffix(mapped, `\note`)+"; put "+h.local("x", []byte("at half past"))+" "+mapped+"; get "+mapped+" -", "at half past")
	put("Monday")
	h.run("snapshot", "create", "by-hand")
	h.await(anna, "strake", `del home\anna\trip\gone; ls home\anna\trip\*`, "Plan.txt")
	h.run("folder", "share", "/home/anna/trip", "bob")
	put("Tuesday")
	h.run("snapshot", "schedule", "set", "--monthly", "1")
	harness.Until(h.t, "the schedule takes a snapshot", func() bool { return strings.Contains(h.run("snapshot", "list"), "auto-") })
	put("Wednesday")
	times := h.versions(anna, plan)
	if len(times) < 2 {
		h.t.Fatalf("anna is offered %s", times)
	}
	monday, tuesday := times[0]+`\`, times[1]+`\`
	for _, login := range []string{anna, boss} {
		h.await(login, "strake", "get "+monday+`home\anna\TRIP\plan.TXT -`, "Monday")
		h.await(login, "strake", "get "+tuesday+plan+" -", "Tuesday")
		h.await(login, "strake", "ls "+monday+`home\anna\trip\*`, "gone")
		h.await(login, "strake", "get "+monday+`home\anna\trip\gone -`, "deleted since")
		h.await(login, "strake", "get "+monday+mapped+" -", "at half past")
		h.await(login, "strake", "put "+h.local("x", nil)+" "+monday+plan, "NT_STATUS_")
		h.await(login, "strake", `ls .strake\trash\*`, "NT_STATUS_")
	}
	h.await(anna, "strake", "scopy "+monday+`home\anna\trip\gone home\anna\trip\gone; get home\anna\trip\gone -`, "deleted since") // "Restore"
	h.await(bob, "strake", "get "+tuesday+plan+" -", "Tuesday")
	h.await(bob, "strake", "get "+monday+plan+" -", "opening remote file") // from before the share
	if out := h.await(bob, "strake", "ls "+monday+`home\*`, "bob"); strings.Contains(out, "anna") {
		h.t.Errorf("bob sees %s", out)
	}
	h.run("folder", "unshare", "/home/anna/trip", "bob")
	h.await(bob, "strake", "get "+tuesday+plan+" -", "opening remote file") // the status depends on the release of Samba
}
