package acl

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// situation is a caller, and the owner and group of the file.
type situation struct {
	fsapi.Cred
	owner, group uint32
}

// situations are all that ACLs which name the ids 1 and 2 can tell apart.
func situations() []situation {
	var out []situation
	for uid := uint32(1); uid <= 3; uid++ {
		for _, groups := range [][]uint32{nil, {1}, {2}, {3}, {1, 2}, {1, 3}, {2, 3}, {1, 2, 3}} {
			for group := uint32(1); group <= 3; group++ {
				c := fsapi.Cred{Uid: uid, Gid: 99, Groups: groups}
				out = append(out, situation{c, uid, group}, situation{c, 99, group})
			}
		}
	}
	return out
}

func (s *situation) matches(ace nfs4.ACE) bool {
	switch ace.Who {
	case "OWNER@":
		return s.Uid == s.owner
	case "GROUP@":
		return s.InGroup(s.group)
	case "EVERYONE@":
		return true
	}
	id, _ := strconv.Atoi(ace.Who)
	if ace.Flags&nfs4.ACEIdentifierGroup != 0 {
		return s.InGroup(uint32(id))
	}
	return s.Uid == uint32(id)
}

// nfsAllows evaluates aces as RFC 8881, section 6.2.1 does, for the rights that
// one POSIX permission stands for.
func (s *situation) nfsAllows(aces []nfs4.ACE, dir bool, perm uint32) bool {
	right := func(m nfs4.ACEMask, otherwise bool) bool {
		for _, ace := range aces {
			if ace.Flags&nfs4.ACEInheritOnly == 0 && ace.Mask&m != 0 && s.matches(ace) {
				return ace.Type == nfs4.ACEAllow
			}
		}
		return otherwise
	}
	switch perm {
	case 4:
		return right(nfs4.ACEReadData, false)
	case 2:
		return right(nfs4.ACEWriteData, false) && right(nfs4.ACEAppendData, false) && (!dir || right(nfs4.ACEDeleteChild, true))
	}
	return right(nfs4.ACEExecute, false)
}

func (s *situation) posixAllows(a vfs.ACL, perm uint32) bool {
	return a.Allows(&s.Cred, s.owner, s.group, perm)
}

// inheritedBy is the ACL of a new file or directory, as flag says.
func inheritedBy(aces []nfs4.ACE, flag nfs4.ACEFlags) []nfs4.ACE {
	var out []nfs4.ACE
	for _, ace := range aces {
		if ace.Flags&flag != 0 {
			ace.Flags &= nfs4.ACEIdentifierGroup
			out = append(out, ace)
		}
	}
	return out
}

func randomPOSIX(r *rand.Rand) vfs.ACL {
	var a vfs.ACL
	add := func(tag vfs.ACLTag, n int) {
		for range n {
			a = append(a, vfs.ACLEntry{Tag: tag, Perm: uint16(r.IntN(8)), ID: 1 + r.Uint32N(2)})
		}
	}
	add(vfs.ACLUserObj, 1)
	add(vfs.ACLUser, r.IntN(3))
	add(vfs.ACLGroupObj, 1)
	add(vfs.ACLGroup, r.IntN(3))
	if len(a) > 2 || r.IntN(2) == 0 {
		add(vfs.ACLMask, 1)
	}
	add(vfs.ACLOther, 1)
	return a
}

func TestPOSIXKeepsItsMeaning(t *testing.T) {
	r, cases := rand.New(rand.NewPCG(1, 2)), situations()
	same := func(a vfs.ACL, aces []nfs4.ACE, back vfs.ACL, dir bool) {
		t.Helper()
		mode, _ := a.Mode()
		if got, _ := back.Mode(); got != mode {
			t.Fatalf("%s came back as %s, with another mode", posixText(a), posixText(back))
		}
		for _, s := range cases {
			for want := uint32(1); want < 8; want++ {
				ok := s.posixAllows(a, want)
				if want&(want-1) == 0 && s.nfsAllows(aces, dir, want) != ok {
					t.Fatalf("%s as %v: %+v wants %d, POSIX says %v", posixText(a), aces, s, want, ok)
				}
				// Two entries for one group come back as one.
				if s.posixAllows(back, want) != ok && (want&(want-1) == 0 || !repeats(a)) {
					t.Fatalf("%s came back as %s: %+v wants %d", posixText(a), posixText(back), s, want)
				}
			}
		}
	}
	for i := range 1000 {
		access, inherit, dir := randomPOSIX(r), randomPOSIX(r), i%2 == 0
		mode, _ := access.Mode()
		aces := FromPOSIX(mode, dir, access, inherit)
		gotAccess, gotInherit, err := ToPOSIX(aces, dir)
		if err != nil || (gotInherit != nil) != dir {
			t.Fatalf("%v: default ACL %v, %v", aces, gotInherit, err)
		}
		same(access, aces, gotAccess, dir)
		if dir {
			same(inherit, inheritedBy(aces, nfs4.ACEFileInherit), gotInherit, false)
			same(inherit, inheritedBy(aces, nfs4.ACEDirectoryInherit), gotInherit, true)
		}
	}
}

func repeats(a vfs.ACL) bool {
	return len(slices.CompactFunc(slices.Clone(a), func(x, y vfs.ACLEntry) bool { return x.Tag == y.Tag && x.ID == y.ID })) < len(a)
}

// cp -p, mv and sed -i copy the ACL of every file.
func TestModeComesBackMinimal(t *testing.T) {
	for mode := range uint32(0o1000) {
		for _, dir := range []bool{false, true} {
			aces := FromPOSIX(0o7000|mode, dir, nil, nil)
			access, inherit, err := ToPOSIX(aces, dir)
			if got, minimal := access.Mode(); err != nil || got != mode || !minimal || inherit != nil {
				t.Fatalf("%#o came back as %s and %s: %v", mode, posixText(access), posixText(inherit), err)
			}
		}
	}
}

// checkNoMore decodes an ACL from b, three bytes an entry, and checks that its
// translation is valid and grants nobody more.
func checkNoMore(t *testing.T, b []byte, dir bool, cases []situation) {
	t.Helper()
	who := []string{"OWNER@", "GROUP@", "EVERYONE@", "1", "2"}
	var aces []nfs4.ACE
	for ; len(b) >= 3 && len(aces) < 32; b = b[3:] {
		aces = append(aces, nfs4.ACE{Type: nfs4.ACEType(b[0] & 1), Who: who[int(b[0]>>1)%len(who)], Flags: nfs4.ACEFlags(b[1]),
			Mask: nfs4.ACEMask(b[2])})
	}
	access, inherit, err := ToPOSIX(aces, dir)
	if errors.Is(err, ErrUnmappable) {
		return
	}
	if err != nil || access == nil {
		t.Fatalf("%v: %v, %v", aces, access, err)
	}
	check := func(a vfs.ACL, aces []nfs4.ACE, dir, owners bool) {
		if parsed, err := vfs.ParseACL(a.Bytes()); err != nil || !slices.Equal(parsed, a) {
			t.Fatalf("%v became %v: %v", aces, a, err)
		}
		for _, s := range cases {
			for _, perm := range []uint32{4, 2, 1} {
				if (owners || s.Uid != s.owner) && s.posixAllows(a, perm) && !s.nfsAllows(aces, dir, perm) {
					t.Fatalf("%v became %s, which gives %d to %+v", aces, posixText(a), perm, s)
				}
			}
		}
	}
	check(access, aces, dir, true)
	if inherit != nil {
		owners := slices.ContainsFunc(aces, func(a nfs4.ACE) bool { return a.Who == "OWNER@" && a.Flags&inheritBoth != 0 })
		check(inherit, inheritedBy(aces, nfs4.ACEFileInherit), false, owners)
		check(inherit, inheritedBy(aces, nfs4.ACEDirectoryInherit), true, owners)
	}
}

func TestTranslationNeverGrantsMore(t *testing.T) {
	r, cases := rand.New(rand.NewPCG(3, 4)), situations()
	for i := range 4000 {
		var b []byte
		for range r.IntN(9) {
			flags := []byte{0, 0, 3, 11}[r.IntN(4)] | byte(r.IntN(2))<<6
			b = append(b, byte(r.Uint32()), flags, byte(r.Uint32()|r.Uint32()>>8))
		}
		checkNoMore(t, b, i%2 == 0, cases)
	}
}

func FuzzToPOSIX(f *testing.F) {
	f.Add([]byte{0, 0, 0x67, 7, 0x40, 6, 4, 3, 0x27}, true)
	f.Add([]byte{3, 1, 1, 2, 11, 1, 8, 0x80, 0xff}, false)
	cases := situations()
	f.Fuzz(func(t *testing.T, b []byte, dir bool) { checkNoMore(t, b, dir, cases) })
}

// parseText reads the form of nfs4_acl(5).
func parseText(text string) []nfs4.ACE {
	bits := func(s, letters string) (v uint32) {
		for _, c := range s {
			v |= 1 << strings.IndexRune(letters, c)
		}
		return v
	}
	var aces []nfs4.ACE
	for _, word := range strings.Fields(text) {
		f := strings.Split(word, ":")
		rights := strings.NewReplacer("R", "rntcy", "W", "watTNcCyD", "X", "xtcy").Replace(f[3])
		aces = append(aces, nfs4.ACE{
			Type: nfs4.ACEType(strings.Index("ADUL", f[0])), Flags: nfs4.ACEFlags(bits(f[1], "fdniSFgI")),
			Who: f[2], Mask: nfs4.ACEMask(bits(rights, "rwanNxDtT.......dcCoy")),
		})
	}
	return aces
}

func posixText(a vfs.ACL) string {
	tags := map[vfs.ACLTag]string{
		vfs.ACLUserObj: "u", vfs.ACLUser: "u", vfs.ACLGroupObj: "g", vfs.ACLGroup: "g", vfs.ACLMask: "m", vfs.ACLOther: "o",
	}
	var words []string
	for _, e := range a {
		word := tags[e.Tag]
		if e.Tag == vfs.ACLUser || e.Tag == vfs.ACLGroup {
			word += fmt.Sprint(e.ID)
		}
		words = append(words, fmt.Sprintf("%s=%d", word, e.Perm))
	}
	return strings.Join(words, " ")
}

func TestTypicalClientACLs(t *testing.T) {
	const file, dir = " A::OWNER@:rwatTcCy A::GROUP@:rtcy A::EVERYONE@:tcy", " A::OWNER@:rwaDxtTcCy A::GROUP@:rxtcy A::EVERYONE@:rxtcy"
	if got := FromPOSIX(0o640, false, nil, nil); !slices.Equal(got, parseText(file)) {
		t.Errorf("mode 640 is %v", got)
	}
	var many strings.Builder
	for id := range maxNamed + 1 {
		fmt.Fprintf(&many, "A::%d:r ", id)
	}
	for _, c := range []struct {
		name, aces      string
		dir             bool
		access, inherit string
		err             error
	}{
		{name: "empty", access: "u=0 g=0 o=0"},
		{name: "user", aces: "A::1000:RX" + file, access: "u=6 u1000=5 g=4 m=5 o=0"},
		{name: "inherited group", aces: "A:fdg:100:RWX" + dir, dir: true, access: "u=7 g=5 g100=7 m=7 o=5",
			inherit: "u=7 g=0 g100=7 m=7 o=0"},
		{name: "inherited, on a file", aces: "A:fdg:100:RW A:fdi:7:R" + file, access: "u=6 g=4 g100=6 m=6 o=0"},
		{name: "deny that may be the owner's", aces: "D::7:W" + file, access: "u=4 u7=0 g=4 m=4 o=0"},
		{name: "deny after the owner", aces: "A::OWNER@:RW D::7:W A::EVERYONE@:RW", access: "u=6 u7=4 g=6 m=6 o=6"},
		{name: "write without append", aces: "A::7:rw" + file, access: "u=6 u7=4 g=4 m=4 o=0"},
		{name: "silent about deleting", aces: "A::OWNER@:rwax", dir: true, access: "u=7 g=0 o=0"},
		{name: "group flag on GROUP@", aces: "A::OWNER@:rwatTcCy A:g:GROUP@:rtcy A::EVERYONE@:rtcy", access: "u=6 g=4 o=4"},
		{
			name: "a deny for every allow", access: "u=6 g=4 o=4",
			aces: "A::OWNER@:rwatTnNcCy D::OWNER@:x A:g:GROUP@:rtncy D:g:GROUP@:waxTC A::EVERYONE@:rtncy D::EVERYONE@:waxTC",
		},
		{
			name: "default ACL", aces: dir + " A:fdi:OWNER@:rwaDxtTcCy A:fdi:GROUP@:rxtcy A:fdi:EVERYONE@:tcy", dir: true,
			access: "u=7 g=5 o=5", inherit: "u=7 g=5 o=0",
		},
		{name: "audit", aces: "U:S:EVERYONE@:r", err: ErrUnmappable},
		{name: "files only", aces: "A:f:7:R" + dir, dir: true, err: ErrUnmappable},
		{name: "one level", aces: "A:fdn:7:R" + dir, dir: true, err: ErrUnmappable},
		{name: "inherited by nothing", aces: "A:i:7:R" + dir, dir: true, err: ErrUnmappable},
		{name: "special", aces: "A::AUTHENTICATED@:R", err: ErrUnmappable},
		{name: "too many", aces: many.String(), err: ErrUnmappable},
		{name: "name", aces: "A::ann@example.org:R", err: ErrBadOwner},
		{name: "nobody", aces: "A:::R", err: ErrBadOwner},
		{name: "leading zero", aces: "A::010:R", err: ErrBadOwner},
		{name: "minus one", aces: "A::4294967295:R", err: ErrBadOwner},
	} {
		access, inherit, err := ToPOSIX(parseText(c.aces), c.dir)
		if !errors.Is(err, c.err) || posixText(access) != c.access || posixText(inherit) != c.inherit {
			t.Errorf("%s: %q, default %q, %v", c.name, posixText(access), posixText(inherit), err)
		}
	}
}
