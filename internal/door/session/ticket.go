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

// tickets makes and reads the tickets of a session. It does not change.
type tickets struct {
	owner   string // message.Ticket.Owner
	volume  fsapi.VolumeID
	key     []byte   // of this store
	signers []signer // whose tickets count
}

func newTickets(srv *Server, volume fsapi.VolumeID, r *record) tickets {
	ts := tickets{volume: volume, key: srv.o.Key, signers: srv.signers(r)}
	if r.Confined {
		ts.owner = r.Owner
	}
	return ts
}

// seal makes a ticket that only a server of this store can have made.
func (ts *tickets) seal(t *message.Ticket) []byte {
	t.Volume, t.Owner, t.Cred.Call = ts.volume, ts.owner, fsapi.Call{}
	b := message.Marshal(t)
	return append(mac(ts.key, b), b...)
}

func mac(key, b []byte) []byte {
	h := hmac.New(sha256.New, key)
	h.Write(b)
	return h.Sum(make([]byte, 0, macLen+len(b)))
}

// open reads a ticket: fsapi.Unauthorized where no store made it for the session's volume.
func (ts *tickets) open(b []byte) (*message.Ticket, error) {
	t := &message.Ticket{}
	if len(b) >= macLen && message.Unmarshal(b[macLen:], t) == nil && t.Owner == ts.owner {
		for _, by := range ts.signers {
			if t.Volume == by.Volume && hmac.Equal(b[:macLen], mac(by.Key, b[macLen:])) {
				return t, nil
			}
		}
	}
	return nil, fsapi.Errorf(fsapi.Unauthorized, "a file is to be opened again that no server of this volume opened")
}

// signer is a store that made tickets for a volume.
type signer struct {
	Volume fsapi.VolumeID `json:"volume"` // its number there
	Key    []byte         `json:"key"`
}

// signers are the stores whose tickets the client of a session may have, the newest first.
func (srv *Server) signers(r *record) []signer {
	list := []signer{{r.Number, srv.o.Key}}
	if len(r.Signers) == 0 {
		return list
	}
	var former []signer
	b, err := srv.aead().Open(nil, nil, r.Signers, nil)
	if err == nil {
		err = json.Unmarshal(b, &former)
	}
	if err != nil {
		srv.o.Log.Warn("the record of a session is damaged: files that were opened before its volume moved can no longer be used", "host", r.Host, "err", err)
	}
	return append(list, former...)
}

// sealSigners makes record.Signers. The metadata is not encrypted.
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
