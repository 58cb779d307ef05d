package session

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

const macLen = sha256.Size

// reopenTokens signs and verifies a session's reopen tokens. A token proves that a server opened a file for the client,
// so the next server can reopen it without a permission check. Immutable.
type reopenTokens struct {
	credentialID string // set only if the session is confined to a user or directory
	volume       fsapi.VolumeID
	key          []byte   // of this store
	signers      []signer // whose tokens are accepted
}

func newReopenTokens(srv *Server, volume fsapi.VolumeID, r *record) reopenTokens {
	ts := reopenTokens{volume: volume, key: srv.o.Key, signers: srv.signers(r)}
	if r.Confined {
		ts.credentialID = r.CredentialID
	}
	return ts
}

// sign returns the encoded token, preceded by its HMAC.
func (ts *reopenTokens) sign(t *message.ReopenToken) []byte {
	t.Volume, t.CredentialID, t.Cred.Call = ts.volume, ts.credentialID, fsapi.Call{}
	b := message.Marshal(t)
	return append(mac(ts.key, b), b...)
}

func mac(key, b []byte) []byte {
	h := hmac.New(sha256.New, key)
	h.Write(b)
	return h.Sum(make([]byte, 0, macLen+len(b)))
}

// verify decodes a token. It returns fsapi.Unauthorized unless a known store signed it for this volume and credential.
func (ts *reopenTokens) verify(b []byte) (*message.ReopenToken, error) {
	t := &message.ReopenToken{}
	if len(b) >= macLen && message.Unmarshal(b[macLen:], t) == nil && t.CredentialID == ts.credentialID {
		for _, by := range ts.signers {
			if t.Volume == by.Volume && hmac.Equal(b[:macLen], mac(by.Key, b[macLen:])) {
				return t, nil
			}
		}
	}
	return nil, fsapi.Errorf(fsapi.Unauthorized, "cannot reopen a file: no server of this volume issued its token")
}

// signer is a store (one metadata database with its keys) that has issued tokens for a volume. A volume can move
// between stores.
type signer struct {
	Volume fsapi.VolumeID `json:"volume"` // its number there
	Key    []byte         `json:"key"`
}

// signers returns this store and those that the session migrated from, newest first.
func (srv *Server) signers(r *record) []signer {
	list := []signer{{r.VolumeID, srv.o.Key}}
	if len(r.SealedSigners) == 0 {
		return list
	}
	var former []signer
	b, err := srv.aead().Open(nil, nil, r.SealedSigners, nil)
	if err == nil {
		err = json.Unmarshal(b, &former)
	}
	if err != nil {
		srv.o.Log.Warn("the record of a session is damaged: files that were opened before its volume moved can no longer be used", "host", r.Host, "err", err)
	}
	return append(list, former...)
}

// sealSigners encrypts keys for record.SealedSigners, since the metadata is not encrypted.
func (srv *Server) sealSigners(list []signer) ([]byte, error) {
	b, err := json.Marshal(list)
	return srv.aead().Seal(nil, nil, b, nil), fsapi.Wrap(fsapi.Other, err, "encode a session")
}

func (srv *Server) aead() cipher.AEAD {
	block, err := aes.NewCipher(mac([]byte("signers of sessions"), srv.o.Key))
	if err != nil {
		panic(err) // the key has 32 bytes
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		panic(err) // the cipher is AES
	}
	return aead
}
