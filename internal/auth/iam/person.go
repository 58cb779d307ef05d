package iam

import (
	"context"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/namekey"
)

// HomeBucket is the directory at the root of the default volume that has the private folders.
const HomeBucket = "home"

// PrivateFolder is the policy that gives its holder the folder of their name in HomeBucket. It is
// stored with the first person and not built in, so that earlier releases enforce it, too.
const PrivateFolder = "private-folder"

// maxPersonName bounds the name of a person, in characters.
const maxPersonName = 32

// plainName writes a name as people type it in the characters that a user's name may have, as far as it can.
// A Latin name loses its accents, so that every keyboard can type it. Any other keeps its letters, in normal form C.
func plainName(typed string) string {
	name := strings.NewReplacer("'", "", "’", "", "\u200c", "", "\u200d", "", "·", " ", "・", " ").Replace(strings.ToLower(typed))
	name = namekey.Normal(strings.Join(strings.Fields(name), "-"))
	spellings := namekey.Spellings(name)
	if latin := withoutAccents(spellings[len(spellings)-1]); utf8.RuneCountInString(latin) == len(latin) {
		return latin
	}
	return strings.TrimSuffix(strings.ReplaceAll(name+"-", "σ-", "ς-"), "-") // ToLower does not know the final sigma
}

// withoutAccents writes the Latin letters of a lower-case name in normal form D in ASCII.
func withoutAccents(name string) string {
	name = strings.NewReplacer("a\u0308", "ae", "o\u0308", "oe", "u\u0308", "ue", "ß", "ss", "æ", "ae", "ø", "oe", "œ", "oe", "đ", "d", "ð", "d", "ı", "i", "ł", "l").Replace(name)
	return strings.Map(func(c rune) rune {
		if c >= '\u0300' && c <= '\u036f' {
			return -1
		}
		return c
	}, name)
}

// PersonName is the user's name for a name as people type it: "Jürgen Maier" is juergen-maier. Both sign in.
// fsapi.Invalid.
func PersonName(typed string) (string, error) {
	name := plainName(typed)
	first, _ := utf8.DecodeRuneInString(name)
	forbidden := func(c rune) bool { return !namekey.Alphanumeric(c) && !strings.ContainsRune(".-_", c) }
	switch {
	case name == "":
		return "", fsapi.Errorf(fsapi.Invalid, "give the person a name")
	case strings.ContainsFunc(name, forbidden) || !unicode.In(first, unicode.L, unicode.Nd) || strings.HasSuffix(name, "."):
		return "", fsapi.Errorf(fsapi.Invalid, "%q cannot be a name to sign in with: write it in letters and digits, with spaces, dots or hyphens between them", typed)
	case utf8.RuneCountInString(name) > maxPersonName:
		return "", fsapi.Errorf(fsapi.Invalid, "a name has at most %d characters", maxPersonName)
	default:
		return name, nil
	}
}

// Meant is the user's name that somebody means by what they typed. There may be no such user.
func (t *Table) Meant(typed string) string { return t.state().meant(typed) }

// Find is Meant if there is such a user. Otherwise it returns what was typed, for the caller to report.
func (t *Table) Find(typed string) string {
	s := t.state()
	name := s.meant(typed)
	if _, ok := s.users[name]; !ok {
		return typed
	}
	return name
}

func (s *state) meant(typed string) string {
	_, isUser := s.users[typed]
	if _, isKey := s.keys[typed]; isUser || isKey || len(typed) > 12*maxPersonName {
		return typed
	}
	typed = namekey.Find(s.users, fromLatin1(typed))
	if _, ok := s.users[typed]; ok {
		return typed
	}
	return plainName(typed)
}

// FreeName refuses a person's name that a user or an access key has, in whatever case: fsapi.Exist.
func (t *Table) FreeName(name string) error {
	s := t.state()
	for taken := range s.users {
		if strings.EqualFold(taken, name) {
			return fsapi.Errorf(fsapi.Exist, "there is a user named %s already", taken)
		}
	}
	if k, ok := s.keys[name]; ok {
		return fsapi.Errorf(fsapi.Exist, "%s is an access key of %s, who signs in with that name: choose another", name, k.User)
	}
	return nil
}

// CreatePerson adds a user who has a password and the policy PrivateFolder. It does not make the folder. The user's
// record is written last, so a failure leaves nothing that counts. fsapi.Exist, fsapi.Invalid, fsapi.Busy.
func (t *Table) CreatePerson(ctx context.Context, u User, password string) error {
	if err := CheckPassword(u.Name, password); err != nil {
		return err
	}
	hash, err := t.hasher.Hash(ctx, password)
	if err != nil {
		return err
	}
	t.changing.Lock()
	defer t.changing.Unlock()
	if err := checkName("user", u.Name); err != nil {
		return err
	}
	if err := t.FreeName(u.Name); err != nil {
		return err
	}
	if t.state().policies[PrivateFolder] == nil {
		if err := t.put(ctx, policyPrefix+PrivateFolder, folderPolicy(HomeBucket, "${aws:username}/", true)); err != nil {
			return err
		}
	}
	u.Policies = append([]string{PrivateFolder}, u.Policies...)
	u.Created = t.nowAfter(t.state().deletedUsers[u.Name].Deleted, t.state().passwords[u.Name].Of)
	if err := t.putPassword(ctx, &u, password, hash); err != nil {
		return err
	}
	return t.putUser(ctx, u)
}

// Home is the user's private folder, if they have one.
func (who *Identity) Home() (Folder, bool) { return Folder{HomeBucket, who.Name}, who.home }

// HasHome reports whether a user exists and has a private folder.
func HasHome(t *Table, name string) bool {
	who, err := t.Identity(name)
	return err == nil && who.home
}

// Identity is a user as such, without a key: fsapi.NotExist. It lets nobody in, and may be that of a disabled user.
func (t *Table) Identity(name string) (*Identity, error) {
	s := t.state()
	u, ok := s.users[name]
	if !ok {
		return nil, noUser(name)
	}
	return s.identity(&u), nil
}
