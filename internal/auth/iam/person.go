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

// PrivateFolder names the policy that gives a user the folder with their name in HomeBucket. CreatePerson
// stores it on first use. It is not built in, so that earlier releases enforce it too.
const PrivateFolder = "private-folder"

// maxPersonName bounds the name of a person, in characters.
const maxPersonName = 32

// normalizeName converts a typed name to the characters of a user name, as far as possible. A Latin name loses
// its accents, so that every keyboard can type it. Other scripts keep their letters, in NFC.
func normalizeName(typed string) string {
	name := strings.NewReplacer("'", "", "’", "", "\u200c", "", "\u200d", "", "·", " ", "・", " ").Replace(strings.ToLower(typed))
	name = namekey.Normal(strings.Join(strings.Fields(name), "-"))
	spellings := namekey.Spellings(name)
	if latin := withoutAccents(spellings[len(spellings)-1]); utf8.RuneCountInString(latin) == len(latin) {
		return latin
	}
	return strings.TrimSuffix(strings.ReplaceAll(name+"-", "σ-", "ς-"), "-") // ToLower does not know the final sigma
}

// withoutAccents transliterates the Latin letters of name to ASCII. name must be lower case and in NFD.
func withoutAccents(name string) string {
	name = strings.NewReplacer("a\u0308", "ae", "o\u0308", "oe", "u\u0308", "ue", "ß", "ss", "æ", "ae",
		"ø", "oe", "œ", "oe", "đ", "d", "ð", "d", "ı", "i", "ł", "l").Replace(name)
	return strings.Map(func(c rune) rune {
		if c >= '\u0300' && c <= '\u036f' {
			return -1
		}
		return c
	}, name)
}

// PersonName derives a user name from a person's name, or returns fsapi.Invalid. "Jürgen Maier" becomes
// juergen-maier, and both spellings work for signing in.
func PersonName(typed string) (string, error) {
	name := normalizeName(typed)
	first, _ := utf8.DecodeRuneInString(name)
	forbidden := func(c rune) bool { return !namekey.Alphanumeric(c) && !strings.ContainsRune(".-_", c) }
	switch {
	case name == "":
		return "", fsapi.Errorf(fsapi.Invalid, "give the person a name")
	case strings.ContainsFunc(name, forbidden) || !unicode.In(first, unicode.L, unicode.Nd) || strings.HasSuffix(name, "."):
		return "", fsapi.Errorf(fsapi.Invalid,
			"%q cannot be a name to sign in with: write it in letters and digits, with spaces, dots or hyphens between them", typed)
	case utf8.RuneCountInString(name) > maxPersonName:
		return "", fsapi.Errorf(fsapi.Invalid, "a name has at most %d characters", maxPersonName)
	default:
		return name, nil
	}
}

// ResolveName returns the user name that a typed name refers to. The user need not exist.
func (t *Table) ResolveName(typed string) string { return t.state().resolveName(typed) }

// Find is like ResolveName, but returns typed unchanged if there is no such user, for the caller's error
// message.
func (t *Table) Find(typed string) string {
	s := t.state()
	name := s.resolveName(typed)
	if _, ok := s.users[name]; !ok {
		return typed
	}
	return name
}

func (s *state) resolveName(typed string) string {
	_, isUser := s.users[typed]
	if _, isKey := s.keys[typed]; isUser || isKey || len(typed) > 12*maxPersonName {
		return typed
	}
	typed = namekey.Find(s.users, fromLatin1(typed))
	if _, ok := s.users[typed]; ok {
		return typed
	}
	return normalizeName(typed)
}

// CheckNameFree returns fsapi.Exist if name is the id of an access key or, ignoring case, the name of a user.
func (t *Table) CheckNameFree(name string) error {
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

// CreatePerson adds a user with a password and the policy PrivateFolder. It does not create the folder. The
// user record is written last, so a failure leaves nothing usable. It returns fsapi.Exist if the name is taken,
// fsapi.Invalid for a bad name or password, and fsapi.Busy if the hasher is overloaded.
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
	if err := t.CheckNameFree(u.Name); err != nil {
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

// Home returns the user's private folder, and whether they have one.
func (who *Identity) Home() (Folder, bool) { return Folder{HomeBucket, who.Name}, who.hasHome }

// HasHome reports whether a user exists and has a private folder.
func HasHome(t *Table, name string) bool {
	who, err := t.Identity(name)
	return err == nil && who.hasHome
}

// Identity looks up a user, or returns fsapi.NotExist. It also returns disabled users, so it must not be used
// for authentication.
func (t *Table) Identity(name string) (*Identity, error) {
	s := t.state()
	u, ok := s.users[name]
	if !ok {
		return nil, noUser(name)
	}
	return s.identity(&u), nil
}
