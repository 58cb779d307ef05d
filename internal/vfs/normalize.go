package vfs

import (
	"context"
	"errors"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// NormalizationXattr holds a volume's Normalization, on its root. So the option goes wherever the files go,
// and a door on any node can read it. Unlike other trusted attributes, so can a user's session.
const NormalizationXattr = "trusted.strake.normalization"

// Normalization says what doors do with names that Unicode can spell in several ways (UAX #15). macOS sends
// "ä" as "a" and a combining mark (NFD); other systems send one code point (NFC). An FS itself compares bytes.
type Normalization string

// The values of Normalization.
const (
	NormalizeNone Normalization = "none" // names are bytes
	NormalizeNFC  Normalization = "nfc"  // a name finds its NFC and NFD forms, and a new one is stored as NFC
)

// ParseNormalization returns fsapi.Invalid for anything but "none" and "nfc".
func ParseNormalization(text string) (Normalization, error) {
	if n := Normalization(text); n == NormalizeNone || n == NormalizeNFC {
		return n, nil
	}
	return "", fsapi.Errorf(fsapi.Invalid, "normalization is %q: give none or nfc", text)
}

// Set makes n the option of a volume. Existing names stay as they are.
func (n Normalization) Set(ctx context.Context, fs FS) error {
	if n != NormalizeNone {
		return fs.Setxattr(ctx, fsapi.Root, fsapi.RootIno, NormalizationXattr, []byte(n), 0)
	}
	if err := fs.Removexattr(ctx, fsapi.Root, fsapi.RootIno, NormalizationXattr); !errors.Is(err, fsapi.NoAttr) {
		return err
	}
	return nil
}

// HasUnicodeVariants reports whether name differs from its NFC or NFD form.
func HasUnicodeVariants(name string) bool {
	return utf8.ValidString(name) && (!norm.NFC.IsNormalString(name) || !norm.NFD.IsNormalString(name))
}

// NormalizedName returns the name that a door must use in dir for a name from a client. With NormalizeNFC it tries
// the name itself, its NFC form and its NFD form, and returns the first that exists, or else the NFC form. fs must
// give access to the volume's root.
func NormalizedName(ctx context.Context, fs FS, dir fsapi.Ino, name string) (string, error) {
	if !HasUnicodeVariants(name) {
		return name, nil
	}
	form, err := fs.Getxattr(ctx, fsapi.Root, fsapi.RootIno, NormalizationXattr)
	if err != nil && !errors.Is(err, fsapi.NoAttr) {
		return name, err
	}
	if Normalization(form) != NormalizeNFC {
		return name, nil
	}
	nfc := norm.NFC.String(name)
	for i, try := range [...]string{name, nfc, norm.NFD.String(name)} {
		if i > 0 && try == name {
			continue
		}
		switch _, err := fs.Lookup(ctx, fsapi.Root, dir, try); fsapi.KindOf(err) {
		case fsapi.NotExist, fsapi.NameTooLong, fsapi.NotDir:
		case fsapi.Access: // a user's session hides whether a name outside the user's folders exists
		default:
			return try, err
		}
	}
	return nfc, nil
}
