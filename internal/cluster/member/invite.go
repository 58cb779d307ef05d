package member

import (
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Invite is a token that lets one machine join. Secret authenticates the machine, and CAHash the cluster. The package
// comment gives the encoding.
type Invite struct {
	ID        [8]byte
	Secret    [16]byte
	CAHash    [32]byte // SHA-256 of the authority's certificate
	Addresses []string // of the leader
}

const (
	invitePrefix = "strake-join-1-"
	inviteHead   = 8 + 16 + 32
)

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// String is the text to paste.
func (i *Invite) String() string {
	b := append(append(append(make([]byte, 0, 128), i.ID[:]...), i.Secret[:]...), i.CAHash[:]...)
	b = append(b, strings.Join(i.Addresses, " ")...)
	return invitePrefix + base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint32(b, checksum(b)))
}

// ParseInvite decodes the result of String, ignoring whitespace that a terminal or an email added. It returns
// fsapi.Invalid for damaged text.
func ParseInvite(text string) (*Invite, error) {
	text = strings.Join(strings.Fields(text), "")
	rest, ok := strings.CutPrefix(text, invitePrefix)
	if !ok {
		return nil, fsapi.Errorf(fsapi.Invalid, "this is not an invite: give the text that 'strake cluster invite' printed, which begins with %s", invitePrefix)
	}
	b, err := base64.RawURLEncoding.DecodeString(rest)
	if err != nil || len(b) < inviteHead+4 || binary.BigEndian.Uint32(b[len(b)-4:]) != checksum(b[:len(b)-4]) {
		return nil, fsapi.Errorf(fsapi.Invalid, "the invite is incomplete, or was changed: copy all of the text that 'strake cluster invite' printed")
	}
	i := &Invite{ID: [8]byte(b), Secret: [16]byte(b[8:]), CAHash: [32]byte(b[24:])}
	i.Addresses = strings.Fields(string(b[inviteHead : len(b)-4]))
	if len(i.Addresses) == 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "the invite names no address")
	}
	return i, nil
}
