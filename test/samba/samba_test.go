package samba

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

// noise is data that neither compresses nor repeats.
func noise(n int) []byte {
	var seed [32]byte
	b := make([]byte, n)
	_, _ = io.ReadFull(rand.NewChaCha8(seed), b)
	return b
}

func TestRoundTrip(t *testing.T) {
	r := start(t)
	large := noise(40<<20 + 1)
	from := r.local("large", large)
	for _, name := range []string{
		"plain.txt", "two  words .txt", "Größe – 大きさ.txt", "💾.bin", "$HOME %20 'q' #1;&.txt", strings.Repeat("長", 80) + ".txt",
	} {
		small := []byte("of " + name)
		if strings.ContainsRune(name, ';') { // smbclient would end the command there
			name = strings.ReplaceAll(name, ";", ",")
		}
		r.do("files", fmt.Sprintf("put %s %q", r.local("small", small), name))
		holds(t, string(small), r.mount, name)
		r.do("files", fmt.Sprintf("get %q %q", strings.ToUpper(name), filepath.Join(r.dir, "back")))
		holds(t, string(small), r.dir, "back")
	}
	r.do("files", "put "+from+" large", fmt.Sprintf("get large %q", filepath.Join(r.dir, "back")))
	holds(t, string(large), r.mount, "large")
	holds(t, string(large), r.dir, "back")

	// Names of other doors that Windows cannot have.
	if err := os.WriteFile(filepath.Join(r.mount, `a:b?"c`), []byte("odd"), 0o666); err != nil {
		t.Fatal(err)
	}
	out := r.do("files", "ls a*")
	name := strings.Fields(out)[0]
	if strings.Contains(name, "~") || strings.ContainsAny(name, `:?"`) {
		t.Errorf("Windows sees %q", name)
	}
	r.do("files", fmt.Sprintf("get %s %q", name, filepath.Join(r.dir, "back")))
	holds(t, "odd", r.dir, "back")

	// An overwrite empties the file, and leaves its content in the trash.
	r.do("files", "put "+r.local("small", []byte("new"))+" large")
	r.run("trash", "restore", "/large", "/restored")
	holds(t, string(large), r.mount, "restored")
	holds(t, "new", r.mount, "large")
}

// TestAttributes: alternate streams and permissions are stored with the file.
func TestAttributes(t *testing.T) {
	r := start(t)
	stream := noise(65535) // one byte less than an extended attribute can have
	r.do("files", "put "+r.local("x", []byte("x"))+" f", "put "+r.local("s", stream)+" f:Zone.Identifier", "setmode f +h",
		fmt.Sprintf("get f:Zone.Identifier %q", filepath.Join(r.dir, "back")))
	holds(t, string(stream), r.dir, "back")
	b := make([]byte, 1<<16)
	n, err := unix.Getxattr(filepath.Join(r.mount, "f"), "user.DosStream.Zone.Identifier:$DATA", b)
	if err != nil || string(b[:n-1]) != string(stream) {
		t.Errorf("the stream as an attribute: %d bytes, %v", n, err)
	}
	if out := r.do("files", "allinfo f"); !strings.Contains(out, "H") || !strings.Contains(out, "Zone.Identifier") {
		t.Errorf("f is\n%s", out)
	}
	// Who may not read a file at the mount may not by Samba either, and the other way round.
	if err := os.Chown(filepath.Join(r.mount, "f"), 0, 0); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(filepath.Join(r.mount, "f"), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, _ := r.client("files", "get f /dev/null").CombinedOutput(); !strings.Contains(string(out), "NT_STATUS_ACCESS_DENIED") {
		t.Errorf("after chmod 600 others get\n%s", out)
	}
}

// TestTeam: in a directory that was set up as documented, colleagues write what others
// made, by Samba and on the mount.
func TestTeam(t *testing.T) {
	r := start(t)
	harness.Tool(t, "setfacl")
	at := filepath.Join(r.mount, "office")
	if err := os.Chmod(at, 0o770); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("setfacl", "-m", "g:nogroup:rwx,d:g:nogroup:rwx,d:o::-", at).CombinedOutput(); err != nil {
		t.Fatalf("setfacl: %v\n%s", err, out)
	}
	r.do("office", "mkdir plans", "cd plans", "mkdir old", "put "+r.local("x", []byte("mine"))+" a")
	if out, err := r.as(colleague, "office", "cd plans", "put "+r.local("x", []byte("ours"))+" a", "put "+r.local("y", nil)+" old/b").CombinedOutput(); err != nil {
		t.Errorf("a colleague cannot write: %v\n%s", err, out)
	}
	holds(t, "ours", at, "plans", "a")
	st, err := os.Stat(filepath.Join(at, "plans", "old", "b"))
	if err != nil || st.Mode().Perm()&0o007 != 0 {
		t.Errorf("others may see it: %v, %v", st.Mode(), err)
	}
}

func TestPreviousVersions(t *testing.T) {
	r := start(t)
	put := func(text string) { r.do("office", "put "+r.local("x", []byte(text))+" Plan.txt") }
	const deep = `a\b\10` + "\uf022" + `30` // as a Mac sends 10:30
	r.do("office", `mkdir a; mkdir a\b; mkdir `+deep+"; put "+r.local("x", []byte("a note"))+" "+deep+`\note`)
	put("Monday")
	r.run("snapshot", "create", "auto-2026-11-02T08:00Z") // as a schedule names them
	put("Tuesday")
	r.run("snapshot", "create", "before-the-move-2026-11-03T08:00Z")
	r.run("snapshot", "create", "without-a-time")
	put("Wednesday")
	out := r.do("office", "allinfo Plan.txt")
	for _, want := range []string{"@GMT-2026.11.02-08.00.00", "@GMT-2026.11.03-08.00.00"} {
		if !strings.Contains(out, want) {
			t.Errorf("%s is not offered:\n%s", want, out)
		}
	}
	back := filepath.Join(r.dir, "back")
	r.do("office", fmt.Sprintf(`get @GMT-2026.11.02-08.00.00\%s\note %q`, deep, back))
	holds(t, "a note", back)
	r.do("office", fmt.Sprintf(`get @GMT-2026.11.02-08.00.00\plan.TXT %q`, back))
	holds(t, "Monday", back)
	r.do("office", fmt.Sprintf("put %q Plan.txt", back)) // "Restore" in Windows copies, too
	holds(t, "Monday", r.mount, "office", "Plan.txt")
}

// TestLocks: a lock that another door gave holds for clients of Samba.
func TestLocks(t *testing.T) {
	r := start(t)
	at := filepath.Join(r.mount, "f")
	if err := os.WriteFile(at, []byte("locked"), 0o666); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(at, 0o666); err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(at, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	if err := unix.FcntlFlock(f.Fd(), unix.F_SETLK, &lock); err != nil {
		t.Fatal(err)
	}
	if out, _ := r.client("files", "get f /dev/null").CombinedOutput(); !strings.Contains(string(out), "NT_STATUS_FILE_LOCK_CONFLICT") {
		t.Errorf("a client reads what is locked:\n%s", out)
	}
	lock.Type = unix.F_UNLCK
	if err := unix.FcntlFlock(f.Fd(), unix.F_SETLK, &lock); err != nil {
		t.Fatal(err)
	}
	r.do("files", "get f /dev/null")
}

// TestKilled kills each server while a client writes. Everything that was written
// before is there afterwards, and clients go on.
func TestKilled(t *testing.T) {
	r := start(t)
	kept := noise(1 << 20)
	part := noise(64 << 20)
	r.do("files", "put "+r.local("kept", kept)+" kept", "put "+r.local("last", []byte("closed"))+" last")
	r.killStrake() // the client has only closed them
	r.serve()
	holds(t, "closed", r.mount, "last")
	for _, kill := range []func(){
		func() { r.killSamba(); r.share() },
		func() { r.killStrake(); r.serve() },
	} {
		c := r.client("files", "put - half")
		gate, open := io.Pipe() // the upload cannot end before the kill
		c.Stdin = io.MultiReader(bytes.NewReader(part), gate, bytes.NewReader(part))
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		harness.Until(t, "the upload is under way", func() bool {
			st, err := os.Stat(filepath.Join(r.mount, "half"))
			return err == nil && st.Size() > 1<<20
		})
		kill()
		_ = open.Close()
		if err := c.Wait(); err == nil {
			t.Error("the client was told that everything is written")
		}
		holds(t, string(kept), r.mount, "kept")
		r.do("files", fmt.Sprintf("get kept %q", filepath.Join(r.dir, "back")), "put "+r.local("small", []byte("again"))+" half")
		holds(t, string(kept), r.dir, "back")
		holds(t, "again", r.mount, "half")
		if err := os.Remove(filepath.Join(r.mount, "half")); err != nil {
			t.Fatal(err)
		}
	}
}

// TestNotMounted: nobody writes into the directory while Strake is not mounted there.
func TestNotMounted(t *testing.T) {
	r := start(t)
	r.do("files", "ls")
	r.killStrake()
	for _, state := range []string{"a dead mount", "an empty directory"} {
		if out, err := r.client("files", "put "+r.local("x", []byte("x"))+" x").CombinedOutput(); err == nil {
			t.Errorf("a client connects to %s:\n%s", state, out)
		}
		if err := unix.Unmount(r.mount, unix.MNT_DETACH); err != nil && state == "a dead mount" {
			t.Fatal(err)
		}
	}
	if left, err := os.ReadDir(r.mount); err != nil || len(left) > 0 {
		t.Errorf("below the mount are %v, %v", left, err)
	}
	r.serve()
	r.do("files", "ls")
}

// TestLargeDirectory: with the module for it, names are found in any case, also what
// other doors do meanwhile.
func TestLargeDirectory(t *testing.T) {
	r := start(t)
	for i := range 2000 {
		if err := os.WriteFile(filepath.Join(r.mount, fmt.Sprintf("Datei%04d", i)), nil, 0o666); err != nil {
			t.Fatal(err)
		}
	}
	r.do("large", "put "+r.local("x", []byte("x"))+" NEU", "get neu /dev/null", "get datei1999 /dev/null", "rename datei0001 Datei-1", "get DATEI-1 /dev/null")
	holds(t, "x", r.mount, "NEU")
	if err := os.Rename(filepath.Join(r.mount, "NEU"), filepath.Join(r.mount, "Alt")); err != nil {
		t.Fatal(err)
	}
	r.do("large", "get alt /dev/null", "put "+r.local("x", []byte("y"))+" ALT")
	holds(t, "y", r.mount, "Alt")
}

// TestTorture runs Samba's own tests on Strake and on the local disk: what holds there
// must hold here.
func TestTorture(t *testing.T) {
	if os.Getenv("STRAKE_LONG") == "" {
		t.Skip("takes minutes; STRAKE_LONG=1 runs it")
	}
	if _, err := exec.LookPath("smbtorture"); err != nil {
		t.Skip("smbtorture is not installed: apt-get install samba-testsuite")
	}
	r := start(t)
	for share, suites := range map[string][]string{
		"files":  {"acls", "compound", "create", "ea", "getinfo", "ioctl", "lock", "mkdir", "read", "rename", "setinfo", "streams", "timestamps"},
		"office": {"durable-open", "sharemode"},
	} {
		for _, suite := range suites {
			t.Run(share+" "+suite, func(t *testing.T) {
				here, there := r.torture(share, suite), r.torture(share+"-local", suite)
				if len(there) == 0 {
					t.Fatal("smbtorture says nothing")
				}
				for name, result := range there {
					if result == "success" && here[name] != result {
						t.Errorf("%s works on the local disk, and is a %s here", name, here[name])
					}
				}
			})
		}
	}
}

// torture is how the tests of a suite ended, by name.
func (r *rig) torture(share, suite string) map[string]string {
	out, _ := exec.Command("smbtorture", "-s", r.conf(), "-p", r.port, "//127.0.0.1/"+share, "-U", user+"%pw", "smb2."+suite).CombinedOutput()
	results := map[string]string{}
	for line := range strings.Lines(string(out)) {
		result, name, ok := strings.Cut(strings.TrimSuffix(strings.TrimSpace(line), " ["), ": ")
		if ok && (result == "success" || result == "failure" || result == "error" || result == "skip") {
			results[name] = result
		}
	}
	return results
}
