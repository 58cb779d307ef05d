// Package ssec encrypts objects with keys that S3 clients bring (SSE-C).
//
// It owns: the format of such a file, which docs/internals/formats.md describes, and every key that is
// derived from the client's. A file and the client's key are all that decryption needs. It must not know
// HTTP, volumes or the records of objects.
package ssec

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
)

// Sizes in bytes.
const (
	KeySize   = 32 // of a client's key
	saltSize  = 32
	checkSize = 16
	etagSize  = 16
)

// The errors of decryption.
var (
	ErrNotEncrypted = errors.New("the file was not encrypted with a client's key")
	ErrWrongKey     = errors.New("the file was encrypted with another key")
	ErrDamaged      = errors.New("the encrypted file was changed after its upload")
)

// Key is the key of one object. The client's key cannot be computed from it. Safe for concurrent use.
type Key struct {
	salt   []byte
	secret []byte
}

// NewKey derives the key of a new object from a client's.
func NewKey(client []byte) *Key {
	salt := make([]byte, saltSize)
	rand.Read(salt)
	return extract(client, salt)
}

// extract is HKDF-Extract (RFC 5869).
func extract(client, salt []byte) *Key { return &Key{salt: salt, secret: mac(salt, client)} }

// expand is HKDF-Expand for one block.
func (k *Key) expand(info string) []byte { return mac(k.secret, []byte(info+"\x01")) }

func mac(key, data []byte) []byte {
	h := hmac.New(sha256.New, key)
	h.Write(data)
	return h.Sum(nil)
}

func (k *Key) block(info string) cipher.Block {
	b, _ := aes.NewCipher(k.expand(info)) // it fails only for other sizes of keys
	return b
}

// ETag hides an MD5 of plaintext. The result looks like an MD5, and is the same for the same bytes
// within one object only: a part that is sent again keeps its tag.
func (k *Key) ETag(md5 []byte) string {
	return hex.EncodeToString(mac(k.expand("etag"), md5)[:etagSize])
}

func (k *Key) texts() cipher.AEAD {
	a, _ := cipher.NewGCMWithRandomNonce(k.block("text")) // it fails only for other ciphers
	return a
}

// Conceal encrypts a short text, such as a checksum of the plaintext, and returns it in Base64.
func (k *Key) Conceal(text string) string {
	return base64.StdEncoding.EncodeToString(k.texts().Seal(nil, nil, []byte(text), nil))
}

// Reveal undoes Conceal. It returns "" for anything that this key did not conceal.
func (k *Key) Reveal(concealed string) string {
	raw, err := base64.StdEncoding.DecodeString(concealed)
	if err != nil {
		return ""
	}
	text, err := k.texts().Open(nil, nil, raw, nil)
	if err != nil {
		return ""
	}
	return string(text)
}

// Signer recognizes the client's key and makes the header of one object, but decrypts nothing. A
// multipart upload stores it, since a client need not send its key to complete the upload.
type Signer struct {
	Salt  []byte `json:"salt"`
	Check []byte `json:"check"`
	MAC   []byte `json:"mac"` // the key of the header's HMAC
}

// Signer returns the signer of the key's object.
func (k *Key) Signer() *Signer {
	return &Signer{Salt: k.salt, Check: k.expand("check")[:checkSize], MAC: k.expand("header")}
}

// Key derives the object's key again. ErrWrongKey.
func (s *Signer) Key(client []byte) (*Key, error) {
	k := extract(client, s.Salt)
	if !hmac.Equal(k.expand("check")[:checkSize], s.Check) {
		return nil, ErrWrongKey
	}
	return k, nil
}
