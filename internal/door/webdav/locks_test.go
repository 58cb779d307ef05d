package webdav

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/harness"
)

func lockinfo(scope string) string {
	return `<?xml version="1.0"?><lockinfo xmlns="DAV:"><lockscope><` + scope + `/></lockscope><locktype><write/></locktype><owner>me &amp; you</owner></lockinfo>`
}

// locked locks a path and returns the token with its < and >.
func (r *rig) locked(path, scope string, headers ...string) string {
	r.t.Helper()
	resp, text := r.do("LOCK", path, lockinfo(scope), headers...)
	token := resp.Header.Get("Lock-Token")
	if resp.StatusCode > 201 || !strings.Contains(text, strings.Trim(token, "<>")) || !strings.Contains(text, "me &amp; you") {
		r.t.Fatalf("LOCK %s: %d %s %s", path, resp.StatusCode, token, text)
	}
	return token
}

// Office programs lock a new name, write it, set its times and unlock it.
func TestLockThenWrite(t *testing.T) {
	r := newRig(t)
	token := r.locked("/new.docx", "exclusive", "Timeout: Second-600")
	if got := r.want(200, "GET", "/new.docx", ""); got != "" {
		t.Errorf("the locked name holds %q", got)
	}
	r.want(423, "PUT", "/new.docx", "mine")
	r.want(423, "DELETE", "/new.docx", "")
	r.want(423, "MOVE", "/new.docx", "", "Destination: BASE/elsewhere")
	r.want(204, "PUT", "/new.docx", "mine", "If: ("+token+")")
	r.want(204, "PUT", "/new.docx", strings.Repeat("long", 100_000), "If: ("+token+")")
	r.want(423, "PUT", "/new.docx", "theirs")
	r.want(204, "PUT", "/new.docx", "mine", "If: <BASE/new.docx> ("+token+")")
	r.want(412, "PUT", "/new.docx", "mine", `If: (`+token+` ["other"])`)
	r.want(200, "LOCK", "/new.docx", "", "If: ("+token+")", "Timeout: Infinite, Second-5")
	r.want(409, "UNLOCK", "/new.docx", "", "Lock-Token: <urn:uuid:other>")
	r.want(204, "UNLOCK", "/new.docx", "", "Lock-Token: "+token)
	r.want(204, "PUT", "/new.docx", "theirs")
	r.want(412, "PUT", "/new.docx", "mine", "If: ("+token+")")
	if got := r.want(200, "GET", "/new.docx", ""); got != "theirs" {
		t.Errorf("it holds %q", got)
	}
}

func TestLocksOfDirectories(t *testing.T) {
	r := newRig(t)
	r.want(201, "MKCOL", "/d", "")
	r.want(201, "PUT", "/d/f", "x")
	token := r.locked("/d", "exclusive")
	r.want(423, "PUT", "/d/f", "y")
	r.want(423, "PUT", "/d/g", "y")
	r.want(423, "LOCK", "/d/f", lockinfo("shared"))
	r.want(201, "PUT", "/d/g", "y", "If: <BASE/d> ("+token+")")
	r.want(204, "UNLOCK", "/d/f", "", "Lock-Token: "+token)

	token = r.locked("/d", "exclusive", "Depth: 0")
	r.want(204, "PUT", "/d/f", "y")
	r.want(423, "PUT", "/d/h", "y")
	r.want(423, "DELETE", "/d/f", "")
	r.want(204, "UNLOCK", "/d", "", "Lock-Token: "+token)

	token = r.locked("/d/f", "shared")
	other := r.locked("/d/f", "shared")
	r.want(423, "LOCK", "/d/f", lockinfo("exclusive"))
	r.want(423, "LOCK", "/d", lockinfo("exclusive"))
	r.want(423, "DELETE", "/d", "")
	r.want(423, "PUT", "/d/f", "z")
	r.want(204, "PUT", "/d/f", "z", "If: ("+other+")")
	r.want(204, "DELETE", "/d", "", "If: <BASE/d/f> ("+token+")")
	r.want(201, "MKCOL", "/d", "")
	r.want(201, "PUT", "/d/f", "a lock ends with its file")
}

// The token of a lock is of use to nobody but who took it.
func TestLocksOfOthers(t *testing.T) {
	r := newRig(t)
	r.user(iam.User{Name: "eve", Policies: []string{iam.Administrator}})
	token := r.locked("/f", "exclusive")
	r.as("eve").want(423, "PUT", "/f", "x", "If: ("+token+")")
	r.as("eve").want(403, "UNLOCK", "/f", "", "Lock-Token: "+token)
	r.as("").want(204, "UNLOCK", "/f", "", "Lock-Token: "+token, "Authorization: Bearer w")
}

// flock takes or asks for a lock as a program on a mount does.
func flocked(t *testing.T, r *rig, path string, kind vfs.LockType) (vfs.File, error) {
	t.Helper()
	a, err := vfs.Walk(t.Context(), r.fs, fsapi.Root, path, true)
	if err != nil {
		t.Fatal(err)
	}
	f, err := r.fs.Open(t.Context(), fsapi.Root, a.Ino, vfs.OpenRead)
	if err != nil {
		t.Fatal(err)
	}
	return f, f.SetLock(t.Context(), vfs.Lock{Owner: vfs.LockOwner{Door: "fuse", Owner: 7}, Flock: true, Type: kind}, false)
}

// Programs on a mount and clients of this door see each other's locks.
func TestLocksAcrossDoors(t *testing.T) {
	r := newRig(t)
	r.want(201, "PUT", "/f", "x")
	token := r.locked("/f", "exclusive")
	for _, body := range []string{"short", strings.Repeat("long", 100_000)} { // replaces the file
		r.want(204, "PUT", "/f", body, "If: ("+token+")")
		f, err := flocked(t, r, "/f", vfs.LockRead)
		if fsapi.KindOf(err) != fsapi.WouldBlock {
			t.Errorf("a program got a lock on a file that is locked here: %v", err)
		}
		f.Close()
	}
	temporary := r.locked("/new", "exclusive") // as office programs save
	r.want(204, "MOVE", "/new", "", "Destination: /f", "If: </new> ("+temporary+") </f> ("+token+")")
	f, err := flocked(t, r, "/f", vfs.LockRead)
	if f.Close(); fsapi.KindOf(err) != fsapi.WouldBlock {
		t.Errorf("a program got a lock on the saved file: %v", err)
	}
	r.want(204, "UNLOCK", "/f", "", "Lock-Token: "+token)
	if f, err = flocked(t, r, "/f", vfs.LockRead); err != nil {
		t.Fatal(err)
	}
	r.want(201, "PUT", "/new", "y")
	r.want(423, "MOVE", "/new", "", "Destination: /f")
	r.want(423, "COPY", "/new", "", "Destination: /f")
	r.want(423, "PUT", "/f", "y")
	r.want(423, "LOCK", "/f", lockinfo("exclusive"))
	token = r.locked("/f", "shared")
	r.want(204, "UNLOCK", "/f", "", "Lock-Token: "+token)
	f.Close()
	r.want(204, "PUT", "/f", "y")
}

// A lock follows a file that another door has replaced, although no time passes.
func TestLockFollowsReplacedFile(t *testing.T) {
	r := newRig(t)
	r.stop()
	r.options.Clock = clocktest.NewManual(time.Now())
	r.start(&httpdoor.Network{})
	r.want(201, "PUT", "/new", "y")
	r.locked("/f", "shared")
	if err := r.fs.Rename(t.Context(), fsapi.Root, fsapi.RootIno, "new", fsapi.RootIno, "f", 0); err != nil {
		t.Fatal(err)
	}
	f, err := flocked(t, r, "/f", vfs.LockNone)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	harness.Until(t, "the new file is locked", func() bool {
		held, err := f.GetLock(t.Context(), wholeFile(0, false))
		return err == nil && held.Type == vfs.LockRead
	})
}

// A lock outlasts its server, unless it was released, or its credential has ended meanwhile.
func TestLocksAfterRestart(t *testing.T) {
	r := newRig(t)
	r.user(iam.User{Name: "eve", Policies: []string{iam.Administrator}})
	token := r.locked("/kept", "exclusive")
	r.want(204, "UNLOCK", "/released", "", "Lock-Token: "+r.locked("/released", "exclusive"))
	r.as("eve").locked("/revoked", "exclusive")
	r.stop()
	if err := r.users.DeleteUser(t.Context(), "eve"); err != nil {
		t.Fatal(err)
	}
	r.start(&httpdoor.Network{})
	if list := r.door.Locks(); len(list) != 1 || list[0].Path != "/kept" || list[0].Client != "root" {
		t.Errorf("%+v", list)
	}
	if _, err := flocked(t, r, "/kept", vfs.LockRead); fsapi.KindOf(err) != fsapi.WouldBlock {
		t.Errorf("a program gets the lock: %v", err)
	}
	if text := r.as("root").want(200, "LOCK", "/kept", "", "If: ("+token+")"); !strings.Contains(text, "me &amp; you") {
		t.Error(text)
	}
}

// A lock moves to a file that another door puts at its path, and ends for all doors at its timeout.
func TestLockFollowsItsPathAndExpires(t *testing.T) {
	r := newRig(t)
	token := r.locked("/f", "exclusive")
	if _, err := r.fs.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpPut, Path: "/new", Mode: 0o644}, {Kind: vfs.OpRename, Path: "/new", To: "/f"}}); err != nil {
		t.Fatal(err)
	}
	await := func(want fsapi.Kind) {
		for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
			f, err := flocked(t, r, "/f", vfs.LockRead)
			if f.Close(); fsapi.KindOf(err) == want {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("a program's lock: %v, want %v", err, want)
			}
		}
	}
	await(fsapi.WouldBlock)
	r.want(200, "LOCK", "/f", "", "If: ("+token+")", "Timeout: Second-1")
	await(fsapi.Other)
}

func TestIfHeader(t *testing.T) {
	for text, lists := range map[string]int{
		`(<urn:a>)`: 1, `(<urn:a> ["e"]) (Not <DAV:no-lock>)`: 2, `<http://h/a> (<urn:a>) (["x y"]) <http://h/b> (not["e"])`: 3,
		``: -1, `(`: -1, `()`: -1, `(<>)`: -1, `(<a)`: -1, `<http://h/a>`: -1, `(<a>) <http://h> (<b>)`: -1, `<a>`: -1, `(Not)`: -1, `x`: -1, `(<a>) x`: -1,
	} {
		h, err := parseIf([]string{text})
		if lists < 0 && fsapi.KindOf(orOther(err)) != fsapi.Invalid || lists >= 0 && (err != nil || len(h) != lists) {
			t.Errorf("%s: %v, %v", text, h, err)
		}
	}
}

func orOther(err error) error {
	if err == nil {
		return fsapi.Other
	}
	return err
}

func TestLockDiscovery(t *testing.T) {
	r := newRig(t)
	now := clocktest.NewManual(time.Now())
	r.options.Clock = now
	r.start(&httpdoor.Network{})
	token := strings.Trim(r.locked("/f", "shared", "Depth: 0"), "<>")
	now.Advance(10 * time.Minute)
	text := r.want(207, "PROPFIND", "/f", `<propfind xmlns="DAV:"><prop><lockdiscovery/></prop></propfind>`, "Depth: 0")
	if !regexp.MustCompile(`(?s)<D:shared/>.*<D:depth>0<.*Second-3000.*` + token + `.*<D:lockroot><D:href>/f<`).MatchString(text) {
		t.Error(text)
	}
}
