package keyring

import (
	"bytes"
	"context"
	"encoding/base32"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/term"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/namekey"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/textfile"
)

// maxPassword is the longest password in bytes; a longer file is a mistake.
const maxPassword = 4 << 10

// Sources lists the sources of a password. The first that is set is used: File, then Env, then Prompt.
type Sources struct {
	FS   osfs.FS // for File; nil: the machine's
	File string  // path of a password file; one trailing line ending is removed
	Env  string  // name of an environment variable; skipped if that is unset
	// Prompt, if not nil, asks the user. See Terminal.
	Prompt func(question string) ([]byte, error)
	// Question is shown by Prompt.
	Question string
	// LookupEnv defaults to os.LookupEnv.
	LookupEnv func(string) (string, bool)
}

// PasswordFrom reads a password, which the caller should wipe after use. It returns fsapi.Unauthorized if no
// source has one, fsapi.Invalid if it is empty or longer than 4 KiB, or the error from reading the file.
func PasswordFrom(s Sources) ([]byte, error) {
	switch {
	case s.File != "":
		return s.fromFile()
	case s.Env != "":
		lookup := s.LookupEnv
		if lookup == nil {
			lookup = os.LookupEnv
		}
		if v, ok := lookup(s.Env); ok {
			return checkPasswordLength([]byte(v), "environment variable "+s.Env)
		}
	}
	if s.Prompt == nil {
		return nil, s.none()
	}
	return s.ask()
}

func (s Sources) none() error {
	where := "a password file"
	if s.Env != "" {
		where += " or the environment variable " + s.Env
	}
	return fsapi.Errorf(fsapi.Unauthorized, "no password: give %s, or run on a terminal to be asked", where)
}

func (s Sources) fromFile() ([]byte, error) {
	fsys := s.FS
	if fsys == nil {
		fsys = osfs.OS{}
	}
	b, err := readFile(fsys, s.File, maxPassword+2)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fsapi.Wrap(fsapi.NotExist, err, "put the password into "+s.File+", or name a file that has it with --password-file")
	}
	if err != nil {
		return nil, wrapIO(err, "read password file "+s.File)
	}
	b = bytes.TrimSuffix(b, []byte("\n"))
	b = bytes.TrimSuffix(b, []byte("\r"))
	return checkPasswordLength(b, "password file "+s.File)
}

func (s Sources) ask() ([]byte, error) {
	password, err := s.Prompt(s.Question + ": ")
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Unauthorized, err, "ask for the password")
	}
	return checkPasswordLength(password, "password")
}

func checkPasswordLength(password []byte, from string) ([]byte, error) {
	switch {
	case len(password) == 0:
		return nil, fsapi.Errorf(fsapi.Invalid, "%s: the password is empty", from)
	case len(password) > maxPassword:
		clear(password)
		return nil, fsapi.Errorf(fsapi.Invalid, "%s: the password is longer than %d bytes", from, maxPassword)
	}
	return password, nil
}

// Terminal returns a Sources.Prompt that reads without echo, or nil if in is not a terminal. in and out are
// usually os.Stdin and os.Stderr.
func Terminal(in *os.File, out io.Writer) func(string) ([]byte, error) {
	fd := int(in.Fd())
	if !term.IsTerminal(fd) {
		return nil
	}
	return func(question string) ([]byte, error) {
		if _, err := io.WriteString(out, question); err != nil {
			return nil, err
		}
		b, err := term.ReadPassword(fd)
		fmt.Fprintln(out)
		return b, err
	}
}

// GeneratePassword returns a password of 140 random bits that is easy to type: seven groups of four lower-case
// base32 characters.
func GeneratePassword() []byte {
	text := strings.ToLower(base32.StdEncoding.EncodeToString(random(20)))[:28] // 5 bits a character
	var b []byte
	for i := 0; i < len(text); i += 4 {
		if i > 0 {
			b = append(b, '-')
		}
		b = append(b, text[i:i+4]...)
	}
	return b
}

// EnsurePasswordFile returns the password in a file. If the file is missing, it durably creates it with mode
// 0600 and a generated password, and sets made. Call it before CreateInFormat, so that a crash cannot leave a
// keyring without its password.
func EnsurePasswordFile(fsys osfs.FS, path string) (password []byte, made bool, err error) {
	password, err = PasswordFrom(Sources{FS: fsys, File: path})
	if !errors.Is(err, fs.ErrNotExist) {
		return password, false, err
	}
	password = GeneratePassword()
	if err := replace(fsys, path, append(bytes.Clone(password), '\n')); err != nil {
		return nil, false, wrapIO(err, "write password file "+path)
	}
	return password, true, nil
}

// nextSuffix names the file that holds the new password during ChangePasswordFile.
const nextSuffix = ".next"

// ChangePasswordFile is like ChangePassword, but also updates the password file. It writes the new password
// durably to a second file, changes the keyring, and then renames the second file over the first. After a crash
// at any point, PasswordFile finds the right password in one of the two.
func (k *Keyring) ChangePasswordFile(fsys osfs.FS, file string, old, password []byte, p Params) error {
	next := file + nextSuffix
	if _, err := fsys.Stat(next); !errors.Is(err, fs.ErrNotExist) {
		if err := k.resolveFailedChange(&passwordFile{fs: fsys, path: file}); err != nil {
			return err
		}
	}
	if err := replace(fsys, next, append(bytes.Clone(password), '\n')); err != nil {
		return wrapIO(err, "write password file "+next)
	}
	if err := k.ChangePassword(old, password, p); err != nil {
		if errors.Is(err, fsapi.Unauthorized) || errors.Is(err, fsapi.Invalid) || errors.Is(err, fsapi.NotExist) {
			return errors.Join(err, fsys.Remove(next)) // refused: nothing was changed
		}
		return err // the keyring may need either password, so both files stay
	}
	if err := rename(fsys, next, file); err != nil {
		return wrapIO(err, "the new password is in effect, but could not be moved from "+next+" to "+file)
	}
	return nil
}

// resolveFailedChange makes the keyring file independent of the second password file, which an earlier
// ChangePasswordFile has left behind. A failed write may have reached the keyring file, so it first writes the
// wrappings that are in effect.
func (k *Keyring) resolveFailedChange(file *passwordFile) error {
	k.change.Lock()
	defer k.change.Unlock()
	current := *k.state.Load()
	if err := k.commit(&current, k.envelope); err != nil {
		return err
	}
	return file.finishChange(context.Background(), k.envelope.wraps)
}

// normalizePassword returns a saved password as the user would type it: in UTF-8, without a byte-order mark or
// trailing white space. New wrappings use this form. A password of only white space is returned unchanged.
func normalizePassword(saved []byte) []byte {
	if t := textfile.TrimEnd(decodePassword(saved)); len(t) > 0 {
		return t
	}
	return saved
}

// decodePassword converts a saved password to UTF-8. In UTF-16, trimming the line ending may have cut a
// character in half, so the missing byte is restored first.
func decodePassword(saved []byte) []byte {
	if len(saved)%2 == 0 {
		return textfile.Decode(saved)
	}
	if whole := append(bytes.Clone(saved), '\n'); len(textfile.Decode(whole)) < len(saved) {
		return textfile.Decode(whole)
	}
	return textfile.Decode(saved)
}

// passwordVariants returns the forms in which a password may have wrapped a keyring, the most likely first.
// Keyrings of format 1 may be wrapped with the raw bytes of a file, or with invalid UTF-8 replaced by JSON
// encoding. Accents may have been in another Unicode normal form. Usually all forms coincide.
func passwordVariants(saved []byte) [][]byte {
	list := [][]byte{normalizePassword(saved)}
	add := func(s []byte) {
		if !slices.ContainsFunc(list, func(have []byte) bool { return bytes.Equal(have, s) }) {
			list = append(list, s)
		}
	}
	for _, s := range [][]byte{saved, decodePassword(saved), []byte(string([]rune(string(saved))))} {
		add(s)
		add(bytes.TrimRight(s, "\r\n"))
		add(textfile.TrimEnd(s))
	}
	if utf8.RuneCount(list[0]) < len(list[0]) { // a string cannot be wiped, so make none without need
		for _, spelling := range namekey.Spellings(string(list[0])) {
			add([]byte(spelling))
		}
	}
	return list
}
