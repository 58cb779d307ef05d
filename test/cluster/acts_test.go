package cluster

import (
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"
)

// The names of a directory that clients share. A file is known by its mode, which it gets when it is made and keeps.
// Files are only linked to the last two names, and those are never moved: the kernel takes a rename between two names of
// one file for done, by what it knew a second ago.
var sharedNames = []string{"a", "b", "c", "x", "y"}

const movable = 3 // of sharedNames, the first

// inodes is the state of the names: the mode of the file of each; 0: none.
type inodes string

func noNames() string { return string(make([]byte, 2*len(sharedNames))) }

func (s inodes) at(name int) uint16 { return binary.BigEndian.Uint16([]byte(s[2*name:])) }

func (s inodes) with(name int, file uint16) string {
	b := []byte(s)
	binary.BigEndian.PutUint16(b[2*name:], file)
	return string(b)
}

func (s inodes) String() string {
	var list []string
	for i, name := range sharedNames {
		if f := s.at(i); f != 0 {
			list = append(list, fmt.Sprintf("%s=%#o", name, f))
		}
	}
	return "[" + strings.Join(list, " ") + "]"
}

// made is a file that was made under a name, unless there was one.
type made struct {
	name  int
	file  uint16
	there bool
}

func (a made) on(state string) (string, bool) {
	s := inodes(state)
	if a.there || s.at(a.name) != 0 {
		return state, a.there && s.at(a.name) != 0
	}
	return s.with(a.name, a.file), true
}

func (a made) String() string {
	return fmt.Sprintf("create %s %#o%s", sharedNames[a.name], a.file, failed(a.there, "EEXIST"))
}

// put is a new file that took the name of whatever had it.
type put struct {
	name int
	file uint16
}

func (a put) on(state string) (string, bool) { return inodes(state).with(a.name, a.file), true }
func (a put) String() string {
	return fmt.Sprintf("rename a new file over %s %#o", sharedNames[a.name], a.file)
}

// moved is a file that got another name, unless there was none, or the other name was taken.
type moved struct {
	name, to    int
	gone, there bool
}

func (a moved) on(state string) (string, bool) {
	s := inodes(state)
	from, to := s.at(a.name), s.at(a.to)
	switch {
	case a.gone:
		return state, from == 0
	case a.there: // the kernel may know both names from different moments
		return state, to != 0
	case from == 0 || to != 0:
		return state, false
	}
	return inodes(s.with(a.name, 0)).with(a.to, from), true
}

func (a moved) String() string {
	return fmt.Sprintf("rename %s to %s, if that is free%s%s", sharedNames[a.name], sharedNames[a.to], failed(a.gone, "ENOENT"), failed(a.there, "EEXIST"))
}

// linked is a file that got one more name. gone: it had none any more.
type linked struct {
	file        uint16
	name        int
	gone, there bool
}

func (a linked) on(state string) (string, bool) {
	s, named := inodes(state), false
	for i := range sharedNames {
		named = named || s.at(i) == a.file
	}
	switch {
	case a.gone:
		return state, !named
	case a.there || s.at(a.name) != 0:
		return state, a.there && s.at(a.name) != 0
	}
	return s.with(a.name, a.file), named
}

func (a linked) String() string {
	return fmt.Sprintf("link %#o to %s%s%s", a.file, sharedNames[a.name], failed(a.gone, "ENOENT"), failed(a.there, "EEXIST"))
}

// removed is a name that was removed, unless it was gone.
type removed struct {
	name int
	gone bool
}

func (a removed) on(state string) (string, bool) {
	s := inodes(state)
	return s.with(a.name, 0), a.gone == (s.at(a.name) == 0)
}

func (a removed) String() string {
	return "unlink " + sharedNames[a.name] + failed(a.gone, "ENOENT")
}

// seen is the file that a name had; 0: none.
type seen struct {
	name int
	file uint16
}

func (a seen) on(state string) (string, bool) { return state, inodes(state).at(a.name) == a.file }
func (a seen) String() string                 { return fmt.Sprintf("stat %s: %#o", sharedNames[a.name], a.file) }

// listed is the names that a directory had.
type listed []string

func (a listed) on(state string) (string, bool) {
	var list []string
	for i, name := range sharedNames {
		if inodes(state).at(i) != 0 {
			list = append(list, name)
		}
	}
	return state, strings.Join(list, " ") == strings.Join(a, " ")
}

func (a listed) String() string { return fmt.Sprintf("list %v", []string(a)) }

func failed(yes bool, errno string) string {
	if yes {
		return ": " + errno
	}
	return ""
}

// wrote is a whole content that was written, added one that was appended, and got what was read.
type (
	wrote string
	added string
	got   string
)

func (a wrote) on(string) (string, bool)       { return string(a), true }
func (a added) on(state string) (string, bool) { return state + string(a), true } // see history.appended
func (a got) on(state string) (string, bool)   { return state, state == string(a) }
func (a wrote) String() string                 { return fmt.Sprintf("write %q", string(a)) }
func (a added) String() string                 { return fmt.Sprintf("append %q", string(a)) }
func (a got) String() string {
	return fmt.Sprintf("read %q", string(a[max(0, len(a)-60):]))
}

// placed is what was appended at an offset, or read up to there; -1: that is not in the file. The state is the size of the file.
type placed struct {
	text  string
	at    int
	wrote bool
}

func (a placed) on(state string) (string, bool) {
	size, err := strconv.Atoi(state)
	if a.wrote {
		return strconv.Itoa(a.at + len(a.text)), err == nil && size == a.at
	}
	return state, size == a.at || !*flagStrict && a.at >= 0 && a.at < size
}

func (a placed) String() string {
	if a.wrote {
		return fmt.Sprintf("append %q at %d", a.text, a.at)
	}
	return fmt.Sprintf("read up to %d: %q", a.at, a.text[max(0, len(a.text)-60):])
}

// A file that clients lock: the state is who has each part, then the content.
const lockParts = 4

func unlocked(content string) string { return strings.Repeat(".", lockParts) + content }

// holder is how a state names who has a part.
func holder(who int) byte { return byte('A' + who) }

// took is a lock of some parts that was taken, unless somebody else had one.
type took struct {
	who, from, to int
	refused       bool
}

func (a took) on(state string) (string, bool) {
	b, free := []byte(state), true
	for i := a.from; i < a.to; i++ {
		free = free && (b[i] == '.' || b[i] == holder(a.who))
		b[i] = holder(a.who)
	}
	if a.refused {
		return state, !free
	}
	return string(b), free
}

func (a took) String() string {
	return fmt.Sprintf("lock %d to %d%s", a.from, a.to, failed(a.refused, "EAGAIN"))
}

// unheard is a lock that the server may have given to a call of a silent mount, and taken back before the answer arrived. Others
// are refused meanwhile. Its holder is no client, so nobody may write under it.
type unheard took

func (a unheard) on(state string) (string, bool) {
	if next, free := took(a).on(state); free {
		return next, true
	}
	return state, true
}

func (a unheard) String() string {
	return fmt.Sprintf("may get the lock %d to %d, and not hear so", a.from, a.to)
}

// gave is a lock of all parts that was released, or lost.
type gave struct {
	who  int
	lost bool
}

func (a gave) on(state string) (string, bool) {
	return strings.ReplaceAll(state[:lockParts], string(holder(a.who)), ".") + state[lockParts:], true
}

func (a gave) String() string {
	if a.lost {
		return "may lose its locks"
	}
	return "unlock"
}

// changed is a content that was written, and made durable, by who had all locks. Without them it must not be there.
type changed struct {
	who  int
	text string
}

func (a changed) on(state string) (string, bool) {
	return state[:lockParts] + a.text, state[:lockParts] == strings.Repeat(string(holder(a.who)), lockParts)
}
func (a changed) String() string { return fmt.Sprintf("write %q under the lock", a.text) }

// found is what was read of a locked file.
type found string

func (a found) on(state string) (string, bool) { return state, state[lockParts:] == string(a) }
func (a found) String() string                 { return fmt.Sprintf("read %q", string(a)) }
